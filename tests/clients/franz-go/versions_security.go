// The scenarios of `versions` about security, in a cluster without SASL and ACLs.
package main

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	illegalSASLState int16 = 34
	securityDisabled int16 = 54
	resourceNotFound int16 = 91
)

var tokenAPIs = apis{kmsg.CreateDelegationToken, kmsg.RenewDelegationToken, kmsg.ExpireDelegationToken,
	kmsg.DescribeDelegationToken}

// delegationTokens expects the error that Kafka gives a client that has not logged in.
func (s *session) delegationTokens(version int16) {
	for _, key := range tokenAPIs {
		refused := ask[kmsg.Response](s, key.Request(), version)
		expect(s, refused, "error code", firstOf[int16](refused, "ErrorCode"), kerr.DelegationTokenRequestNotAllowed.Code)
	}
}

func (s *session) sasl(version int16) {
	handshake := kmsg.NewPtrSASLHandshakeRequest()
	handshake.Mechanism = "PLAIN"
	shaken := ask[*kmsg.SASLHandshakeResponse](s, handshake, version)
	expect(s, shaken, "error code", shaken.ErrorCode, illegalSASLState)
	expect(s, shaken, "number of mechanisms", len(shaken.SupportedMechanisms), 0)

	authenticate := kmsg.NewPtrSASLAuthenticateRequest()
	authenticate.SASLAuthBytes = []byte("\x00someone\x00password")
	refused := ask[*kmsg.SASLAuthenticateResponse](s, authenticate, version)
	expect(s, refused, "error code", refused.ErrorCode, illegalSASLState)
	expect(s, refused, "has a message", text(refused.ErrorMessage) != "", true)
}

func (s *session) users(version int16) {
	request := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	all := ask[*kmsg.DescribeUserSCRAMCredentialsResponse](s, request, version)
	expect(s, all, "error code", all.ErrorCode, 0)
	expect(s, all, "number of users", len(all.Results), 0)

	request.Users = []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "someone"}}
	one := ask[*kmsg.DescribeUserSCRAMCredentialsResponse](s, request, version)
	expect(s, one, "number of users", len(one.Results), 1)
	for _, told := range one.Results {
		expect(s, one, "user", told.User, "someone")
		expect(s, one, "error code", told.ErrorCode, resourceNotFound)
	}
}

// userLife gives a user a password, and deletes it.
func (s *session) userLife(int16) {
	name := s.own("user")
	s.call(kmsg.AlterUserSCRAMCredentials, with{"Upsertions": credential(name, scramSHA512, "password")})
	described := s.call(kmsg.DescribeUserSCRAMCredentials, with{"Users": with{"Name": name}})
	expect(s, described, "mechanism", firstOf[int8](described, "Mechanism"), scramSHA512)
	expect(s, described, "iterations", firstOf[int32](described, "Iterations"), iterations)
	s.call(kmsg.AlterUserSCRAMCredentials, with{"Deletions": with{"Name": name, "Mechanism": scramSHA512}})
}

func (s *session) acls(version int16) {
	describe := kmsg.NewPtrDescribeACLsRequest()
	describe.ResourceType, describe.Operation, describe.PermissionType = kmsg.ACLResourceTypeAny,
		kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	described := ask[*kmsg.DescribeACLsResponse](s, describe, version)
	expect(s, described, "error code", described.ErrorCode, securityDisabled)
	expect(s, described, "has a message", text(described.ErrorMessage) != "", true)

	create := kmsg.NewPtrCreateACLsRequest()
	creation := kmsg.NewCreateACLsRequestCreation()
	creation.ResourceType, creation.ResourceName = kmsg.ACLResourceTypeTopic, mainTopic
	creation.Principal, creation.Host = "User:someone", "*"
	creation.Operation, creation.PermissionType = kmsg.ACLOperationRead, kmsg.ACLPermissionTypeAllow
	create.Creations = append(create.Creations, creation, creation)
	created := ask[*kmsg.CreateACLsResponse](s, create, version)
	expect(s, created, "number of results", len(created.Results), 2)
	for _, told := range created.Results {
		expect(s, created, "error code", told.ErrorCode, securityDisabled)
	}

	remove := kmsg.NewPtrDeleteACLsRequest()
	filter := kmsg.NewDeleteACLsRequestFilter()
	filter.ResourceType, filter.Operation, filter.PermissionType = kmsg.ACLResourceTypeAny,
		kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	remove.Filters = append(remove.Filters, filter)
	removed := ask[*kmsg.DeleteACLsResponse](s, remove, version)
	expect(s, removed, "number of results", len(removed.Results), 1)
	for _, told := range removed.Results {
		expect(s, removed, "error code", told.ErrorCode, securityDisabled)
		expect(s, removed, "number of ACLs", len(told.MatchingACLs), 0)
	}
}
