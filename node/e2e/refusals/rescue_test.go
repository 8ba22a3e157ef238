//go:build linux

package refusals

import (
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// Two of four nodes are damaged, so some partitions lose their quorum. The others have writes that neither the snapshot
// nor the damaged directories have.
func TestStartOnADamagedQuorum(t *testing.T) {
	eachAdvice(t, func(t *testing.T, d damage) {
		s := serving(t, 4, bucketIn(t.TempDir(), "KAI_DRAIN_TIMEOUT=0", "KAI_HIBERNATE=false")...)
		s.run("kai backup create")
		s.write()
		var message string
		for _, s.node = range s.Nodes[2:] {
			s.stop()
			d.apply(s)
			message = s.refuses(1, d.says)
		}
		s.Check(says("Otherwise stop all nodes", "a --from for every node's directory", "before clients return").
			check(message))
		for _, s.node = range s.Nodes[:2] {
			s.stop()
		}
		var dirs []string
		for _, s.node = range s.Nodes {
			dirs = append(dirs, s.moveAside())
		}
		export := func(dirs ...string) string {
			return s.printed(message, "kai export", strings.Join(dirs, " --from ")) + " " +
				s.printed(message, "--snapshot", "")
		}
		if d.file == "founding.json" {
			output, _ := s.shell(s.node, export(dirs...))
			sound := read(t, filepath.Join(find(t, output, `the founding.json of (\S+)`), d.file))
			for _, dir := range dirs[2:] {
				rig.ReplaceFile(t, filepath.Join(dir, d.file), sound)
			}
		}
		output, _ := s.shell(s.node, export(dirs[2:]...))
		s.Check(says("or an import will replace those writes").check(output))

		s.export(export(dirs...))
		for _, n := range s.Nodes[:3] {
			s.MustLaunch(n)
		}
		s.sealLost()
		s.run(s.printed(message, "kai import", ""))
		s.intact()
	})
}
