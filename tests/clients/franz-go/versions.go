// Calls every API in every version with a second codec: kmsg is generated from Kafka's own protocol descriptions, and
// shares no code with the gateway's codec.
//
// The versions called must be exactly those that ApiVersions advertises. A response must decode, and encode to the same
// bytes again, so that no byte of it is ignored.
package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	versionsClientID = "chronik-versions"
	findingsShown    = 25
	answerTimeout    = 40 * time.Second
)

// scenario calls the APIs `keys` once per version, from the lowest to the highest version of any of them. An API that
// does not have a version is called in its nearest one.
type scenario struct {
	name string
	run  func(s *session, version int16)
	keys apis
}

type apis []kmsg.Key

var scenarios = []scenario{
	{"versions", (*session).apiVersions, apis{kmsg.ApiVersions}},
	{"new topic", (*session).createAndDelete, apis{kmsg.CreateTopics, kmsg.DeleteTopics}},
	{"more partitions", (*session).createPartitions, apis{kmsg.CreatePartitions}},
	{"one config", (*session).configs, apis{kmsg.IncrementalAlterConfigs, kmsg.DescribeConfigs}},
	{"all configs", (*session).alterConfigs, apis{kmsg.AlterConfigs}},
	{"metadata", (*session).metadata, apis{kmsg.Metadata}},
	{"pages", (*session).describeTopicPartitions, apis{kmsg.DescribeTopicPartitions}},
	{"cluster", (*session).describeCluster, apis{kmsg.DescribeCluster}},
	{"quorum", (*session).describeQuorum, apis{kmsg.DescribeQuorum}},
	{"producer id", (*session).initProducerID, apis{kmsg.InitProducerID}},
	{"one record", (*session).produceRecord, apis{kmsg.Produce}},
	{"all records", (*session).fetch, apis{kmsg.Fetch}},
	{"times", (*session).listOffsets, apis{kmsg.ListOffsets}},
	{"newest epoch", (*session).offsetForLeaderEpoch, apis{kmsg.OffsetForLeaderEpoch}},
	{"log start", (*session).deleteRecords, apis{kmsg.DeleteRecords}},
	{"coordinator", (*session).findCoordinator, apis{kmsg.FindCoordinator}},
	{"offsets", (*session).offsets, apis{kmsg.OffsetCommit, kmsg.OffsetFetch}},
	{"one member", (*session).groupLife, apis{kmsg.JoinGroup, kmsg.SyncGroup, kmsg.Heartbeat, kmsg.DescribeGroups,
		kmsg.ListGroups, kmsg.LeaveGroup}},
	{"deleted group", (*session).deleteGroups, apis{kmsg.DeleteGroups, kmsg.OffsetDelete}},
	{"transaction", (*session).transaction, apis{kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn,
		kmsg.TxnOffsetCommit, kmsg.DescribeTransactions, kmsg.ListTransactions, kmsg.EndTxn}},
	{"marker", (*session).writeMarkers, apis{kmsg.WriteTxnMarkers, kmsg.DescribeProducers}},
	{"features", (*session).updateFeatures, apis{kmsg.UpdateFeatures}},
	{"log dirs", (*session).describeLogDirs, apis{kmsg.DescribeLogDirs}},
	{"same log dir", (*session).alterLogDirs, apis{kmsg.AlterReplicaLogDirs}},
	{"election", (*session).electLeaders, apis{kmsg.ElectLeaders}},
	{"no move", (*session).reassignments, apis{kmsg.AlterPartitionAssignments, kmsg.ListPartitionReassignments}},
	{"unknown broker", (*session).unregisterBroker, apis{kmsg.UnregisterBroker}},
	{"resources", (*session).listConfigResources, apis{kmsg.ListConfigResources}},
	{"no ACLs", (*session).acls, apis{kmsg.DescribeACLs, kmsg.CreateACLs, kmsg.DeleteACLs}},
	{"no quotas", (*session).clientQuotas, apis{kmsg.DescribeClientQuotas}},
	{"one quota", (*session).quotaLife, apis{kmsg.AlterClientQuotas}},
	{"no metrics", (*session).pushMetrics, apis{kmsg.GetTelemetrySubscriptions, kmsg.PushTelemetry}},
	{"no SASL", (*session).sasl, apis{kmsg.SASLHandshake, kmsg.SASLAuthenticate}},
	{"no tokens", (*session).delegationTokens, tokenAPIs},
	{"no users", (*session).users, apis{kmsg.DescribeUserSCRAMCredentials}},
	{"one user", (*session).userLife, apis{kmsg.AlterUserSCRAMCredentials}},
	{"consumer", (*session).consumerLife, apis{kmsg.ConsumerGroupHeartbeat, kmsg.ConsumerGroupDescribe}},
	{"worker", (*session).shareLife, apis{kmsg.ShareGroupHeartbeat, kmsg.ShareGroupDescribe, kmsg.ShareFetch,
		kmsg.ShareAcknowledge}},
	{"reset", (*session).shareOffsets, apis{kmsg.AlterShareGroupOffsets, kmsg.DescribeShareGroupOffsets,
		kmsg.DeleteShareGroupOffsets}},
}

// versionRange includes both ends.
type versionRange struct{ low, high int16 }

// link names a connection of a session.
type link struct {
	address string
	user    login
}

// session is the state that scenarios share: connections, advertised versions, and what was called and found.
type session struct {
	bootstrap   string
	addresses   []string
	began       time.Time
	deadline    time.Time
	connections map[link]net.Conn
	correlation int32
	advertised  map[int16]versionRange
	called      map[int16]map[int16]bool
	findings    []string
	topicID     [16]byte
	written     int64
	producerID  int64
	members     int
	// The brokers that get the replicas of new topics.
	brokers list
	// The users that the session has created, by their ACLs.
	logins map[string]login
	// The scenario that is being played, and in which version.
	scenario string
	version  int16
	// transcript is nil unless the answers are recorded for a comparison.
	transcript *transcript
}

// versions calls every advertised API in every version. It prints the versions called, one API per line as
// "Metadata(3): 0 to 13" with kmsg's names, and fails if anything was wrong. It needs a new cluster of three brokers.
func versions(ctx context.Context, args []string) error {
	c := newCommon("versions")
	_ = c.flags.Parse(args)
	s := newSession(c)
	defer s.close()
	s.learnAdvertised(s.bootstrap)
	s.createMainTopic()
	s.play(scenarios)
	fmt.Print(s.compareCalled())
	return s.verdict()
}

func newSession(c *common) *session {
	return &session{
		bootstrap:   strings.Split(c.brokers, ",")[0],
		addresses:   strings.Split(c.brokers, ","),
		began:       time.Now(),
		deadline:    time.Now().Add(c.timeout),
		connections: map[link]net.Conn{},
		advertised:  map[int16]versionRange{},
		called:      map[int16]map[int16]bool{},
		producerID:  -1,
		brokers:     list{1, 2, 3},
		logins:      map[string]login{},
	}
}

// close ends all connections. The next request opens a new one.
func (s *session) close() {
	for _, connection := range s.connections {
		_ = connection.Close()
	}
	clear(s.connections)
}

func (s *session) disconnect(from link) {
	if connection := s.connections[from]; connection != nil {
		_ = connection.Close()
		delete(s.connections, from)
	}
}

func (s *session) play(scenarios []scenario) {
	for _, scenario := range scenarios {
		low, high := s.span(scenario.keys)
		for version := low; version <= high && time.Now().Before(s.deadline); version++ {
			s.scenario, s.version = scenario.name, version
			scenario.run(s, version)
		}
	}
}

func (s *session) verdict() error {
	if time.Now().After(s.deadline) {
		s.wrong("the time was up in %q, version %d", s.scenario, s.version)
	}
	if len(s.findings) == 0 {
		return nil
	}
	first := s.findings[:min(len(s.findings), findingsShown)]
	return fmt.Errorf("%d findings:\n%s", len(s.findings), strings.Join(first, "\n"))
}

// span returns the lowest and the highest version of any of the APIs; the range is empty if none is advertised.
func (s *session) span(keys apis) (low, high int16) {
	low, high = 0, -1
	for i, key := range keys {
		advertised, there := s.advertised[key.Int16()]
		if !there {
			s.wrong("%s is not advertised", key.Name())
			continue
		}
		if i == 0 || advertised.low < low {
			low = advertised.low
		}
		high = max(high, advertised.high)
	}
	return low, high
}

// fit returns the advertised version of an API that is nearest to `version`.
func (s *session) fit(key kmsg.Key, version int16) int16 {
	advertised := s.advertised[key.Int16()]
	return min(max(version, advertised.low), advertised.high)
}

// latest returns the highest advertised version, for the other requests of a scenario.
func (s *session) latest(key kmsg.Key) int16 { return s.advertised[key.Int16()].high }

func (s *session) wrong(format string, args ...any) {
	s.findings = append(s.findings, fmt.Sprintf(format, args...))
}

// expect records a finding about a response, unless `found` equals `expected`. Expectations describe Chronik, so they
// do not apply while answers are recorded.
func expect[T comparable](s *session, response kmsg.Response, what string, found, expected T) {
	if found != expected && s.transcript == nil {
		s.wrong("%s: %s is %v, expected %v", nameOf(response), what, found, expected)
	}
}

func nameOf(response kmsg.Response) string {
	return fmt.Sprintf("%s v%d", kmsg.NameForKey(response.Key()), response.GetVersion())
}

// ask sends a request in the advertised version nearest to `version`. If there is no response, it records a finding
// and returns an empty one.
func ask[R kmsg.Response](s *session, request kmsg.Request, version int16) R {
	s.use(request, version)
	response, err := s.deliver(request)
	return s.record(s.scenario, response, err).(R)
}

// askAll does the same with a request that each broker answers for itself, and joins the lists in the responses.
func askAll[R kmsg.Response](s *session, request kmsg.Request, version int16) R {
	s.use(request, version)
	response, err := s.deliverToAll(request)
	return s.record(s.scenario, response, err).(R)
}

// use gives a request the advertised version nearest to `version`, which then counts as called.
func (s *session) use(request kmsg.Request, version int16) {
	request.SetVersion(s.fit(kmsg.Key(request.Key()), version))
	if request.GetVersion() > request.MaxVersion() {
		s.wrong("%s: kmsg ends at version %d", nameOf(request.ResponseKind()), request.MaxVersion())
	}
	if s.called[request.Key()] == nil {
		s.called[request.Key()] = map[int16]bool{}
	}
	s.called[request.Key()][request.GetVersion()] = true
}

// exchange sends a request in its own version to one endpoint. With an error, the response is empty.
func (s *session) exchange(address string, request kmsg.Request) (kmsg.Response, error) {
	return s.exchangeOn(link{address, loginOfEnvironment()}, request)
}

func (s *session) exchangeOn(to link, request kmsg.Request) (kmsg.Response, error) {
	connection := s.connections[to]
	if connection == nil {
		dialled, err := s.connect(to.address, to.user)
		if err != nil {
			return request.ResponseKind(), err
		}
		connection = dialled
		s.connections[to] = connection
	}
	response, err := s.send(connection, request)()
	if err != nil || (request.Key() == kmsg.Produce.Int16() && !succeeded(response)) {
		// Bytes that still arrive must not be taken for the next response. After a failed batch, a gateway may refuse
		// what follows it on its connection.
		s.disconnect(to)
	}
	return response, err
}

// send writes a request, and returns the function that reads its response.
func (s *session) send(connection net.Conn, request kmsg.Request) func() (kmsg.Response, error) {
	_ = connection.SetDeadline(time.Now().Add(answerTimeout))
	s.correlation++
	correlation := s.correlation
	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID(versionsClientID))
	_, failure := connection.Write(formatter.AppendRequest(nil, request, correlation))
	return func() (kmsg.Response, error) {
		response := request.ResponseKind()
		if failure != nil {
			return response, failure
		}
		body, err := receive(connection, request, correlation)
		if err != nil {
			return response, err
		}
		// A version of ApiVersions that is too high is refused in version 0.
		if request.Key() == kmsg.ApiVersions.Int16() && bytes.HasPrefix(body, []byte{0, byte(unsupportedVersion)}) {
			response.SetVersion(0)
		}
		if err := response.ReadFrom(body); err != nil {
			return request.ResponseKind(), fmt.Errorf("does not decode: %w\n  %x", err, body)
		}
		if again := response.AppendTo(nil); !bytes.Equal(again, body) {
			return request.ResponseKind(),
				fmt.Errorf("%d bytes were received, %d were understood\n  %x\n  %x", len(body), len(again), body, again)
		}
		response.SetVersion(request.GetVersion())
		return response, nil
	}
}

// receive returns the response to a request, without its header.
func receive(connection net.Conn, request kmsg.Request, correlation int32) ([]byte, error) {
	var length [4]byte
	if _, err := io.ReadFull(connection, length[:]); err != nil {
		return nil, fmt.Errorf("no answer: %w", err)
	}
	size := binary.BigEndian.Uint32(length[:])
	if size > 16<<20 {
		return nil, fmt.Errorf("an answer of %d bytes", size)
	}
	frame := make([]byte, size)
	if _, err := io.ReadFull(connection, frame); err != nil {
		return nil, fmt.Errorf("half an answer: %w", err)
	}
	header := 4
	// ApiVersions responses have the old header in every version.
	if request.IsFlexible() && request.Key() != kmsg.ApiVersions.Int16() {
		header = 5
	}
	if len(frame) < header || binary.BigEndian.Uint32(frame) != uint32(correlation) {
		return nil, fmt.Errorf("not an answer to request %d: %x", correlation, frame)
	}
	if header == 5 && frame[4] != 0 {
		return nil, fmt.Errorf("tags in the header: %x", frame)
	}
	return frame[header:], nil
}

func (s *session) learnAdvertised(address string) {
	// Version 0 is the one that every client can ask for.
	anonymous := link{address: address}
	defer s.disconnect(anonymous)
	response, err := s.exchangeOn(anonymous, kmsg.NewPtrApiVersionsRequest())
	if err != nil || !succeeded(response) {
		s.wrong("%s: errors %v, %v", nameOf(response), errorCodes(response), err)
	}
	for _, api := range response.(*kmsg.ApiVersionsResponse).ApiKeys {
		s.advertised[api.ApiKey] = versionRange{api.MinVersion, api.MaxVersion}
	}
}

// compareCalled compares the versions called with those advertised, and returns them, one API per line.
func (s *session) compareCalled() (lines string) {
	var keys []int16
	for key := range s.advertised {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	for _, key := range keys {
		advertised, called := s.advertised[key], s.called[key]
		name := fmt.Sprintf("%s(%d)", kmsg.NameForKey(key), key)
		complete := advertised.low <= advertised.high
		for version := advertised.low; version <= advertised.high; version++ {
			complete = complete && called[version]
		}
		switch {
		case !complete || len(called) != int(advertised.high-advertised.low)+1:
			s.wrong("%s: advertised are %d to %d, called was %v", name, advertised.low, advertised.high, called)
		case advertised.low == advertised.high:
			lines += fmt.Sprintf("%s: %d\n", name, advertised.low)
		default:
			lines += fmt.Sprintf("%s: %d to %d\n", name, advertised.low, advertised.high)
		}
	}
	return lines
}
