// Normalizes a response so that two clusters can be compared. Only what must differ between any two clusters is
// replaced: ids, ports, times, placement, and the wording of messages. A replaced value is in angle brackets. Values
// that mean "none", such as -1, null and the empty string, stay as they are.
package main

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// replaced has the fields whose values differ between any two clusters, as "Field" or "Api.Field", and what they are.
// An empty text is an exception for an API.
var replaced = map[string]string{
	"ErrorMessage": "text", "AcknowledgeErrorMessage": "text", "Documentation": "text",
	"ClusterID": "cluster", "Port": "port", "Dir": "folder", "TotalBytes": "bytes", "UsableBytes": "bytes",
	"Leader": "broker", "LeaderID": "broker", "ControllerID": "broker", "Replicas": "broker", "ISR": "broker",
	"FindCoordinator.NodeID": "broker", "JoinGroup.LeaderID": "member", "MemberID": "member", "ProducerID": "producer",
	"LeaderEpoch": "epoch", "OffsetFetch.LeaderEpoch": "", "PartitionLeaderEpoch": "epoch", "Fetch.Epoch": "epoch",
	"CoordinatorEpoch": "epoch", "FinalizedFeaturesEpoch": "epoch",
	"SessionID": "session", "SubscriptionID": "subscription",
	"DescribeQuorum.HighWatermark": "offset", "DescribeQuorum.LogEndOffset": "offset",
	"Timestamp": "time", "FirstTimestamp": "time", "MaxTimestamp": "time", "LastTimestamp": "time",
	"LogAppendTime": "time", "StartTimestamp": "time", "LastFetchTimestamp": "time", "LastCaughtUpTimestamp": "time",
}

// identities are the fields that name an element of a list; the first that the element has counts. Kafka returns most
// lists in the order of a hash table, so elements are compared by name. Those without one are compared by position.
var identities = [][]string{
	{"ResourceName", "ResourcePatternType", "Principal", "Host", "Operation", "PermissionType"},
	{"ResourceType", "ResourceName", "ResourcePatternType"}, {"Principal", "Host", "Operation", "PermissionType"},
	{"Topic"}, {"TopicID"}, {"Partition"}, {"ResourceType", "ResourceName"}, {"Type", "Name"}, {"Name"}, {"Group"},
	{"GroupID"}, {"TransactionalID"}, {"Key"}, {"User"}, {"Feature"}, {"ApiKey"}, {"NodeID"}, {"ReplicaID"},
	{"MemberID"}, {"ProducerID"}, {"Mechanism"}, {"Type"},
}

// alias stands for an id that the cluster has chosen: the nth of its kind in a version of a scenario.
type alias struct {
	kind, owner string
	number      int
}

func (s *session) normal(response kmsg.Response) any {
	return s.normalValue(kmsg.NameForKey(response.Key()), "", reflect.ValueOf(response))
}

func (s *session) normalValue(api, name string, value reflect.Value) any {
	switch kind := value.Kind(); {
	case (kind == reflect.Pointer || kind == reflect.Slice) && value.IsNil():
		return nil
	case kind == reflect.Pointer:
		return s.normalValue(api, name, value.Elem())
	case kind == reflect.Struct:
		return s.normalStruct(api, value)
	case isStructs(value):
		return s.normalElements(api, value)
	case isBytes(value) && (name == "RecordBatches" || name == "Records"):
		return s.normalBatches(api, value.Bytes())
	case isBytes(value):
		return strings.ReplaceAll(fmt.Sprintf("%q", value.Bytes()), s.own(""), "")
	case kind == reflect.Slice:
		values := list{}
		for i := range value.Len() {
			values = append(values, s.normalValue(api, name, value.Index(i)))
		}
		return values
	case kind == reflect.Array:
		return s.normalID(value.Interface().([16]byte))
	}
	return s.normalScalar(api, name, value)
}

func (s *session) normalStruct(api string, value reflect.Value) map[string]any {
	fields := map[string]any{}
	for i := range value.NumField() {
		switch name, field := value.Type().Field(i).Name, value.Field(i); name {
		case "Version":
		case "UnknownTags":
			if tags := field.Addr().Interface().(*kmsg.Tags); tags.Len() > 0 {
				fields[name] = tags.Len()
			}
		case "ProducerID":
			// Beside an error, DescribeTransactions leaves it at 0, which is also the first id that Kafka gives out.
			if api == "DescribeTransactions" && !value.FieldByName("ErrorCode").IsZero() {
				fields[name] = field.Int()
				break
			}
			fallthrough
		default:
			fields[name] = s.normalValue(api, name, field)
		}
	}
	return fields
}

// normalElements returns a list of structs as an object whose keys are in square brackets.
func (s *session) normalElements(api string, value reflect.Value) map[string]any {
	elements := map[string]any{}
	for i := range value.Len() {
		fields := s.normalStruct(api, value.Index(i))
		identity := identityOf(fields, i)
		key := "[" + identity + "]"
		for nth := 2; elements[key] != nil; nth++ {
			key = fmt.Sprintf("[%s #%d]", identity, nth)
		}
		elements[key] = fields
	}
	return elements
}

func identityOf(fields map[string]any, position int) string {
	if entity, isQuota := fields["Entity"].(map[string]any); isQuota {
		return strings.Join(slices.Sorted(maps.Keys(entity)), "")
	}
	for _, names := range identities {
		var parts []string
		for _, name := range names {
			if value := fields[name]; value != nil && (value != "" || len(names) > 1) {
				parts = append(parts, fmt.Sprint(value))
			}
		}
		if len(parts) == len(names) {
			return strings.Join(parts, " ")
		}
	}
	return fmt.Sprint(position)
}

func (s *session) normalScalar(api, name string, value reflect.Value) any {
	what, isSpecial := replaced[api+"."+name]
	if !isSpecial {
		what = replaced[name]
	}
	plain := value.Interface()
	switch {
	case strings.HasSuffix(name, "ErrorCode"):
		return errorName(int16(value.Int()))
	case name == "ApiKey":
		return kmsg.NameForKey(int16(value.Int()))
	case what == "" && value.Kind() == reflect.String:
		return strings.ReplaceAll(value.String(), s.own(""), "")
	case what == "" && value.CanInt():
		return value.Int()
	case what == "subscription":
		return "<subscription>"
	case what == "" || plain == "" || plain == unknownMember || value.CanInt() && value.Int() < 0:
		return plain
	case what == "producer" && value.Int() >= chosenProducer && value.Int() < 2*chosenProducer:
		return plain
	case what == "member" || what == "producer":
		return s.alias(what, plain)
	case value.IsZero() && !slices.Contains([]string{"epoch", "offset"}, what):
		return plain
	case what == "time" && value.Int() < s.began.UnixMilli():
		return fmt.Sprintf("<time of record 0 %+d ms>", value.Int()-s.timeAt(0))
	}
	return "<" + what + ">"
}

func (s *session) normalID(id [16]byte) string {
	name, isTopic := s.transcript.topics[id]
	switch {
	case id == [16]byte{}:
		return "no id"
	case id == unknown.id:
		return "unknown id"
	case isTopic:
		return "<id of " + strings.ReplaceAll(name, s.own(""), "") + ">"
	}
	return "<id>"
}

func (s *session) alias(kind string, id any) string {
	known, isKnown := s.transcript.aliases[id]
	if !isKnown {
		known = alias{kind, s.own(""), 1}
		for _, other := range s.transcript.aliases {
			if other.kind == kind && other.owner == known.owner {
				known.number++
			}
		}
		s.transcript.aliases[id] = known
	}
	return fmt.Sprintf("<%s %d%s>", kind, known.number, strings.TrimPrefix(known.owner, s.own("")))
}

// normalBatches returns the batches by their first offsets. The checksum covers times, so it is only checked.
func (s *session) normalBatches(api string, bytes []byte) map[string]any {
	batches := map[string]any{}
	for len(bytes) > 0 {
		var batch kmsg.RecordBatch
		if batch.ReadFrom(bytes) != nil {
			batches["[cut off]"] = len(bytes)
			break
		}
		size := 12 + int(binary.BigEndian.Uint32(bytes[8:]))
		records := batch.Records
		batch.Records = nil
		fields := s.normalStruct(api, reflect.ValueOf(&batch).Elem())
		fields["CRC"] = uint32(batch.CRC) == crc32.Checksum(bytes[21:size], crc32.MakeTable(crc32.Castagnoli))
		if batch.Attributes&controlBatch != 0 && len(records) > 5 {
			// The value of a marker ends with the coordinator's epoch, and then there are no headers.
			records = records[:len(records)-5]
		}
		fields["Records"] = fmt.Sprintf("%q", records)
		batches[fmt.Sprintf("[%d]", batch.FirstOffset)] = fields
		bytes = bytes[size:]
	}
	return batches
}

// keepOwn removes from the lists of a response what other scenarios and versions have created.
func (s *session) keepOwn(response kmsg.Response) {
	message := reflect.ValueOf(response).Elem()
	isOwn := func(name string) bool { return strings.HasSuffix(name, s.own("")) }
	for i := range message.NumField() {
		if field := message.Field(i); isStructs(field) {
			kept := reflect.Zero(field.Type())
			for _, element := range field.Seq2() {
				if slices.ContainsFunc(valuesOf[string](element.Interface(), ""), isOwn) {
					kept = reflect.Append(kept, element)
				}
			}
			field.Set(kept)
		}
	}
}

func isStructs(value reflect.Value) bool {
	return value.Kind() == reflect.Slice && value.Type().Elem().Kind() == reflect.Struct
}

func errorName(code int16) string {
	if code == 0 {
		return "NONE"
	}
	if known := kerr.TypedErrorForCode(code); known.Code == code {
		return known.Message
	}
	return fmt.Sprint(code)
}
