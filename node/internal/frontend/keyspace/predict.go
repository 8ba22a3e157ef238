package keyspace

import (
	"context"
	"math"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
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
	var calls replicas.Calls[prediction]
	needed := p.ask(ops, &calls)
	for i := range results {
		results[i] = record.Result{Status: record.Unavailable, Detail: "too few replicas responded"}
	}
	newest, undecided := make([]prediction, len(ops)), len(ops)
	for answer := range calls.Results(context.Background()) {
		i := answer.index
		if answer.status == record.NoStatus {
			continue
		}
		if !answer.ballot.Less(newest[i].ballot) {
			newest[i] = answer
		}
		if needed[i]--; needed[i] == 0 {
			results[i] = record.Result{Status: newest[i].status}
			if undecided--; undecided == 0 {
				break
			}
		}
	}
	return time.Since(began)
}

// ask reads each key from all its replicas, and returns each key's read quorum.
func (p predictor) ask(ops []record.Op, calls *replicas.Calls[prediction]) (needed []int) {
	for i, op := range ops {
		hash := ring.Hash(op.Key)
		partition := ring.PartitionOf(hash, p.cluster.Partitions)
		conf := p.cluster.Table.Configuration(partition)
		needed = append(needed, replicas.Read.Size(p.cluster.Quorum, len(conf.Members)))
		request := message.Request{
			Kind: message.Read, Partition: partition, Epoch: conf.Epoch, Hash: hash, Key: op.Key,
			Timeout: predictTimeout,
		}
		for _, id := range conf.Members {
			calls.Queue(id, p.cluster.Peers(id), request, func(reply *message.Reply) prediction {
				return prediction{i, reply.Ballot, p.outcome(op, reply)}
			})
		}
	}
	return needed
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
