// A group's requests through changes of its coordinator: commits, reads of offsets, and the steps of a member.

package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// survivor is a classic member that follows its coordinator to another broker.
type survivor struct {
	classic
	run     *failover
	backoff time.Duration
}

func (f *failover) newSurvivor(m *member) protocol {
	return &survivor{classic: classic{member: m}, run: f}
}

func (s *survivor) step() (time.Duration, error) {
	began := time.Now()
	wait, err := s.classic.step()
	switch {
	case err == nil:
		s.backoff = 0
		s.run.servedAt.Store(s.member.group, began)
		return wait, nil
	case errors.Is(err, kerr.UnknownMemberID):
		s.classic = classic{member: s.member}
		return 0, s.member.own(0, nil)
	case isFinal(err):
		return 0, err
	}
	if !errors.Is(err, kerr.CoordinatorLoadInProgress) {
		// If this fails, so does the next step.
		if next, err := s.member.connectToCoordinator(); err == nil {
			s.member.connection.close()
			s.member.connection = next
		}
	}
	s.backoff = min(max(2*s.backoff, backoffMin), backoffMax)
	return s.backoff, nil
}

// isFinal is true for an error code after which clients do not try again.
func isFinal(err error) bool {
	var code *kerr.Error
	return errors.As(err, &code) && !code.Retriable
}

func (g *group) findCoordinator() (*kmsg.FindCoordinatorResponse, error) {
	request := &kmsg.FindCoordinatorRequest{CoordinatorKey: g.name}
	response, err := request.RequestWith(g.ctx, g.client)
	if err != nil {
		return nil, err
	}
	return response, refusal(request, response.ErrorCode)
}

func (g *group) connectToCoordinator() (*connection, error) {
	coordinator, err := g.findCoordinator()
	if err != nil {
		return nil, err
	}
	return connect(g.ctx, fmt.Sprintf("%s:%d", coordinator.Host, coordinator.Port))
}

// atCoordinator repeats `work` on new connections until it succeeds, or fails for good.
func (g *group) atCoordinator(work func(*connection) error) error {
	for ; g.ctx.Err() == nil; g.pause(backoffMin) {
		coordinator, err := g.connectToCoordinator()
		if err == nil {
			err = work(coordinator)
			coordinator.close()
		}
		if err == nil || isFinal(err) {
			return err
		}
	}
	return context.Cause(g.ctx)
}

// commitRounds commits the offsets 1, 2 and so on for each partition. The group must be empty.
func (g *group) commitRounds(rounds int) error {
	offset := 1
	return g.atCoordinator(func(coordinator *connection) error {
		for ; offset <= rounds; offset++ {
			topic := kmsg.OffsetCommitRequestTopic{Topic: g.topic}
			for partition := range g.partitions {
				topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{
					Partition: int32(partition), Offset: int64(offset), LeaderEpoch: -1,
				})
			}
			request := &kmsg.OffsetCommitRequest{
				Version: 8, Group: g.name, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{topic},
			}
			response, err := ask[*kmsg.OffsetCommitResponse](coordinator, request)
			if err != nil {
				return err
			}
			for _, partition := range response.Topics[0].Partitions {
				if err := refusal(request, partition.ErrorCode); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// checkOffsets counts the group as lost unless it has this offset in each partition.
func (g *group) checkOffsets(offset int64, lost *atomic.Int64) error {
	return g.atCoordinator(func(coordinator *connection) error {
		request := &kmsg.OffsetFetchRequest{Version: 7, Group: g.name}
		response, err := ask[*kmsg.OffsetFetchResponse](coordinator, request)
		if err == nil {
			err = refusal(request, response.ErrorCode)
		}
		if err != nil {
			return err
		}
		rightCount := 0
		for _, topic := range response.Topics {
			for _, partition := range topic.Partitions {
				if partition.Offset == offset {
					rightCount++
				}
			}
		}
		if rightCount != g.partitions {
			lost.Add(1)
		}
		return nil
	})
}
