// TLS and login for all commands but `groups`, `failover`, `copy` and `relay`.

package main

import (
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type access struct{ caFile, user, passwordFile string }

func (a *access) defineFlags() {
	flag.StringVar(&a.caFile, "ca-file", "", "connect with TLS, and trust this PEM file")
	flag.StringVar(&a.user, "user", "", "log in with SCRAM-SHA-512")
	flag.StringVar(&a.passwordFile, "password-file", "", "file with the user's password")
}

func (a access) newClient(settings ...kgo.Opt) (*kgo.Client, error) {
	if a.caFile != "" {
		pem, err := os.ReadFile(a.caFile)
		if err != nil {
			return nil, err
		}
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s has no certificate", a.caFile)
		}
		settings = append(settings, kgo.DialTLSConfig(&tls.Config{RootCAs: roots}))
	}
	if a.user != "" {
		password, err := os.ReadFile(a.passwordFile)
		if err != nil {
			return nil, err
		}
		login := scram.Auth{User: a.user, Pass: strings.TrimRight(string(password), "\r\n")}
		settings = append(settings, kgo.SASL(login.AsSha512Mechanism()))
	}
	return kgo.NewClient(settings...)
}
