package damage

// Rescue is the advice for a node that cannot go on with its data directory, once that has been put aside.
//
// It is the same for one node and for many. An import replaces values, so a file with only some nodes' data would roll
// back what the others hold, and so would an import after clients have returned.
const Rescue = "If the other nodes serve all partitions, start the node with a new directory. Otherwise stop all " +
	"nodes, and run `kai export --from DIR FILE` once, with a --from for every node's directory (with a bucket, add " +
	"`--snapshot latest`). Then start all nodes with new directories, and run `kai import FILE` before clients " +
	"return; see docs/disaster-recovery.md"
