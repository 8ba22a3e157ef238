//go:build linux

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"kai/node/console"
	"kai/node/internal/base/ring"
	kaistore "kai/node/internal/storage/store"
	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

const victimKeys = 3000

// writeVictims stores keys that the tests then damage. Every hundredth value is large enough for a blob file.
func (c *cluster) writeVictims() *judge.Ledger {
	c.T.Helper()
	keys, changes := new(judge.Ledger), make([]judge.Change, victimKeys)
	for i := range changes {
		if changes[i] = (judge.Change{Verb: "set", Key: fmt.Sprint("victim-", i), Size: 200}); i%100 == 0 {
			changes[i].Size = 9000
		}
	}
	c.Check(keys.Write(c.Nodes[0], 50, changes))
	c.awaitRecords()
	return keys
}

// awaitRecords waits until every node holds all victims.
func (c *cluster) awaitRecords() {
	c.T.Helper()
	rig.Eventually(c.T, 3*rig.Slow, "every node holds all records", func() error {
		for _, n := range c.Nodes {
			held, err := n.Metric("kai_replica_records")
			if err != nil || held < victimKeys {
				return fmt.Errorf("node %s holds %d: %v", n.Name, held, err)
			}
		}
		return nil
	})
}

// victimRows counts the victims in the table of a stopped node. With drop, it removes a tenth of them first, as a
// compaction of an earlier release does when one of its files cannot be written.
func (c *cluster) victimRows(n *rig.Node, drop bool) int {
	c.T.Helper()
	return c.rowsWith(n, "victim-", drop)
}

// rowsWith is victimRows for the keys that contain a text.
func (c *cluster) rowsWith(n *rig.Node, text string, drop bool) (count int) {
	c.T.Helper()
	table, err := kaistore.OpenBadger(kaistore.Options{
		Dir: n.Data, Logger: slog.New(slog.DiscardHandler),
		TableMemoryBytes: 256 << 20, MemTableBytes: 16 << 20, MemTables: 2,
	})
	c.Check(err)
	var dropped []kaistore.Row
	err = table.Scan([]byte("r"), []byte("s"), func(key, _ []byte) error {
		if !bytes.Contains(key, []byte(text)) {
			return nil
		}
		if drop && ring.Hash(key)%10 == 0 {
			dropped = append(dropped, kaistore.Row{Key: bytes.Clone(key), Delete: true})
		} else {
			count++
		}
		return nil
	})
	c.Check(errors.Join(err, table.Apply(dropped), table.Close()))
	return count
}

// flipValue flips a bit of a key's value in the files that match a pattern.
func (c *cluster) flipValue(n *rig.Node, pattern, key string) {
	c.T.Helper()
	names, err := filepath.Glob(filepath.Join(n.Data, pattern))
	c.Check(err)
	for _, name := range names {
		content, err := os.ReadFile(name)
		c.Check(err)
		if at := bytes.Index(content, []byte(key+"#")); at >= 0 {
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			c.Check(err)
			_, err = f.WriteAt([]byte{content[at] ^ 1}, int64(at))
			c.Check(errors.Join(err, f.Close()))
			return
		}
	}
	c.T.Fatalf("no file %s of node %s has the value of %s", pattern, n.Name, key)
}

func (c *cluster) mustServeAll(keys *judge.Ledger, n *rig.Node) {
	c.T.Helper()
	if v := keys.Judge(n); v.Right != len(keys.Keys("")) {
		c.T.Fatalf("through node %s: %v", n.Name, v)
	}
}

func repairsOf(n *rig.Node) int { return strings.Count(n.Logged(), "a damaged partition is repaired") }

// damageAndRead damages a value on a node, and reads all keys through it until that causes a repair. Every read must
// be right. One pass may miss the damage, because gets avoid a replica that has just lagged, even the node's own.
func (c *cluster) damageAndRead(keys *judge.Ledger, n *rig.Node, pattern, key string) {
	c.T.Helper()
	before := repairsOf(n)
	c.flipValue(n, pattern, key)
	rig.Eventually(c.T, rig.Slow, "a get causes a repair", func() error {
		if c.mustServeAll(keys, n); repairsOf(n) == before {
			return fmt.Errorf("node %s has not repaired the damage in %s", n.Name, pattern)
		}
		return nil
	})
}

// awaitRepairs waits until the node has repaired at least so many partitions, and has no damaged one left.
func (c *cluster) awaitRepairs(n *rig.Node, least int) (repairs int) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, "the damage is repaired", func() error {
		repairs = repairsOf(n)
		if damaged, err := n.Metric("kai_replica_damaged_partitions"); err != nil || damaged > 0 || repairs < least {
			return fmt.Errorf("%d partitions are damaged after %d repairs: %v", damaged, repairs, err)
		}
		return nil
	})
	return repairs
}

// One node of three loses rows, a block of its table, a block of a base file and a large value in turn.
func TestDamagedReplicaIsRepaired(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=8", "KAI_CACHE_BYTES=0")
	keys, n := c.writeVictims(), c.Nodes[2]
	c.Check(n.Stop())
	c.MustStart(n)
	c.awaitRecords()

	c.damageAndRead(keys, n, "table/*.sst", "victim-1501")
	repairs := c.awaitRepairs(n, 1)
	c.damageAndRead(keys, n, "blobs/*.blob", "victim-1500")
	repairs = c.awaitRepairs(n, repairs+1)

	c.Check(n.Stop())
	if left := c.victimRows(n, true); left == victimKeys {
		t.Fatal("no row was dropped")
	}
	c.MustStart(n)
	c.awaitRepairs(n, repairs+8)
	c.mustServeAll(keys, n)
	c.Check(n.Stop())
	if held := c.victimRows(n, false); held != victimKeys {
		t.Fatalf("the table has %d of %d records", held, victimKeys)
	}

	c.Check(os.RemoveAll(n.Data)) // its replacement receives base files
	c.MustStart(n)
	c.awaitRecords()
	rig.Eventually(t, rig.Slow, "the moves have ended", func() error { return c.Balanced(3 * 8) })
	repairs = c.awaitRepairs(n, 0)
	c.damageAndRead(keys, n, "base/*.base", "victim-1502")
	c.awaitRepairs(n, repairs+1)
	c.awaitRecords()
}

// The operator of a single node follows the finding of kai doctor to the letter.
func TestOnlyCopyIsRestored(t *testing.T) {
	for name, continuous := range map[string]string{"snapshots": "0", "continuous backup": "1s"} {
		t.Run(name, func(t *testing.T) {
			bucket := []string{"KAI_CLUSTER=e2e", "KAI_BACKUP_URL=file://" + t.TempDir()}
			c := start(t, 1, append(bucket, "KAI_PARTITIONS=2", "KAI_BACKUP_CONTINUOUS="+continuous)...)
			keys, n := c.writeVictims(), c.Nodes[0]
			run := func(command string) (string, error) {
				args := append(strings.Fields(command)[1:], "--admin", n.Admin())
				cmd := exec.Command(os.Getenv("KAI_E2E_BIN"), args...)
				cmd.Env = append(rig.Foreign(os.Environ()), bucket...)
				out, err := cmd.CombinedOutput()
				t.Logf("$ %s\n%s", command, out)
				return string(out), err
			}
			c.Check(n.Stop()) // with a final snapshot
			c.victimRows(n, true)
			c.MustStart(n)

			var finding console.Finding
			rig.Eventually(t, rig.Slow, "kai doctor names both partitions and a snapshot", func() error {
				finding = rig.FindingOf(c.awaitDoctor(n, 3, console.Unavailable, "records_lost"), "records_lost")
				if !strings.Contains(finding.Details[0], "0, 1") || !strings.Contains(finding.Fix, "--partition") {
					return fmt.Errorf("%+v", finding)
				}
				return nil
			})
			_, _ = run("kai doctor")
			if v := keys.Judge(n); len(v.Refused) != victimKeys {
				t.Fatalf("before the recovery: %v", v)
			}
			if _, err := run("kai backup create --wait 3s"); err == nil {
				t.Fatal("a snapshot of the damaged partitions is complete")
			}
			if _, err := run("kai recover"); err == nil {
				t.Fatal("kai recover finds nothing to do")
			}
			commands := regexp.MustCompile("`(kai [^`]+)`").FindAllStringSubmatch(finding.Fix, -1)
			_, err := run(commands[0][1])
			c.Check(err)
			for p := range 2 {
				if restore := commands[1][1]; continuous == "0" {
					_, err := run(restore[:len(restore)-1] + fmt.Sprint(p)) // it ends with a partition's number
					c.Check(err)
				}
			}
			c.mustServeAll(keys, n)
			_, err = run("kai backup create")
			c.Check(err)
			rig.Eventually(t, rig.Slow, "the finding is gone", func() error {
				if out, _ := run("kai doctor -o json"); strings.Contains(out, "records_lost") {
					return errors.New(out)
				}
				return nil
			})
		})
	}
}

// One node is gone for good and another has lost records. The operator only ever asks the third.
func TestDamageIsRecoveredFromASoundNode(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=2", "KAI_CLUSTER=e2e", "KAI_REPLACE_AFTER=5s", "KAI_DRAIN_TIMEOUT=0s")
	keys, sound, damaged := c.writeVictims(), c.Nodes[0], c.Nodes[1]
	c.Check(damaged.Stop())
	c.victimRows(damaged, true)
	c.Nodes[2].Kill()
	c.MustLaunch(damaged)

	c.awaitDoctor(sound, 3, console.Unavailable, "partitions_damaged", "no_quorum")
	if v := keys.Judge(sound); len(v.Wrong) > 0 || len(v.Refused) == 0 {
		t.Fatalf("before the recovery: %v", v)
	}
	status, err := damaged.Status()
	c.Check(err)
	rig.Eventually(t, rig.Slow, "the sound node offers to recover both partitions", func() error {
		var r console.Recovery
		c.Check(sound.AdminGet("/api/recover", "", &r))
		offered := func(p console.LostPartition) bool { return p.DamagedOn == status.NodeID && p.Refused == "" }
		if len(r.Partitions) != 2 || !offered(r.Partitions[0]) || !offered(r.Partitions[1]) {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
	c.MustKai("recover", "--confirm", "e2e", "--admin", sound.Admin())
	c.mustServeAll(keys, sound)
	c.awaitDoctor(sound, 1, console.Degraded)
}
