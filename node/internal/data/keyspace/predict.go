package keyspace

import (
	"math"
	"time"

	"kai/node/internal/data/cluster"
	"kai/node/message"
	"kai/node/quorum"
	"kai/node/record"
	"kai/node/ring"
)

// predictTimeout bounds one replica read of a dry run.
const predictTimeout = 5 * time.Second

// predictor stands in for a session during a dry run: it applies each operation to a copy of the newest record in a
// read quorum. It reads the replicas directly because a get cannot tell a tombstone from an absent key.
type predictor struct {
	cluster *Cluster
	opts    Options
}

// prediction is the outcome of an operation on one replica's record. Its status is NoStatus if the read failed.
type prediction struct {
	index  int
	ballot record.Ballot
	status record.Status
}

func (p predictor) execute(ops []record.Op, results []record.Result) time.Duration {
	began := time.Now()
	answers := make(chan prediction, len(ops)*ring.MaxReplicas) // late answers must not block
	needed, sent := p.ask(ops, answers)
	for i := range results {
		results[i] = record.Result{Status: record.Unavailable, Detail: "too few replicas responded"}
	}
	newest := make([]prediction, len(ops))
	for undecided := len(ops); undecided > 0 && sent > 0; sent-- {
		answer := <-answers
		i := answer.index
		if answer.status == record.NoStatus {
			continue
		}
		if !answer.ballot.Less(newest[i].ballot) {
			newest[i] = answer
		}
		if needed[i]--; needed[i] == 0 {
			results[i] = record.Result{Status: newest[i].status}
			undecided--
		}
	}
	return time.Since(began)
}

// ask reads each key from all its replicas. It returns each key's read quorum and the number of requests.
func (p predictor) ask(ops []record.Op, answers chan<- prediction) (needed []int, sent int) {
	peers := map[ring.NodeID]quorum.Replica{}
	for i, op := range ops {
		hash := ring.Hash(op.Key)
		partition := ring.PartitionOf(hash, p.cluster.Partitions)
		conf := p.cluster.Table.Configuration(partition)
		needed, sent = append(needed, p.cluster.readQuorum(conf)), sent+len(conf.Members)
		done := cluster.Completion(func(call *message.Call) {
			answers <- prediction{i, call.Reply.Ballot, p.outcome(op, &call.Reply)}
		})
		for _, id := range conf.Members {
			if peers[id] == nil {
				peers[id] = p.cluster.Peers(id)
			}
			peers[id].Send(&message.Call{Completion: done, Request: message.Request{
				Kind: message.Read, Partition: partition, Epoch: conf.Epoch, Hash: hash, Key: op.Key,
				Timeout: predictTimeout,
			}})
		}
	}
	for _, peer := range peers {
		peer.Flush()
	}
	return needed, sent
}

func (p predictor) outcome(op record.Op, reply *message.Reply) record.Status {
	if reply.Status != message.OK {
		return record.NoStatus
	}
	var current record.Record
	if len(reply.Record) > 0 {
		record.View(reply.Record, &current)
		current.Flush(op.Key, max(p.cluster.era(), reply.LaterEra))
	}
	result, _ := op.Apply(&current, math.MaxUint64, uint32(p.opts.Wall().Unix()), p.opts.MaxValueBytes)
	return result.Status
}
