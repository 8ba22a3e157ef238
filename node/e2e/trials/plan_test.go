//go:build linux && (amd64 || arm64)

package trials

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"kai/node/internal/host/config"
)

type optionKind int

const (
	deploymentOption optionKind = iota
	workloadOption
	faultOption
	operationOption
	secondFaultOption // strikes during a remedy
)

// option is one word of a plan.
type option struct {
	// name is the word. A plan has at most one word with the same text before an equals sign, and that text also
	// stands for any of them.
	name string
	kind optionKind
	// chance is the probability of a deployment option whose needs are met, and otherwise its weight among its kind.
	chance float64
	// needs has conditions on the earlier words, separated by spaces. Each is a word, or a word after an exclamation
	// mark, or several of those that are separated by bars.
	needs string
	gives string // another word that conditions can name
	env   string // the nodes' settings; a name without a value is set by code
	run   func(*trial, *turn)
	// beside makes a fault run beside the other faults and the operations, which take turns.
	beside bool
}

// plan says what a trial does. Its seed decides the order and the details, but real processes decide the timing.
type plan struct {
	seed    uint64
	options []option
}

// random returns the generator for one purpose, so that dropping a word leaves the choices of the others alone.
func (p plan) random(purpose string) *rand.Rand {
	hash := fnv.New64a()
	_, _ = hash.Write([]byte(purpose)) // it cannot fail
	return rand.New(rand.NewPCG(p.seed, hash.Sum64()))
}

func (p plan) has(word string) bool {
	return slices.ContainsFunc(p.options, func(o option) bool {
		return o.name == word || o.gives == word || strings.HasPrefix(o.name, word+"=")
	})
}

// value returns the text behind the equals sign of a word.
func (p plan) value(word string) string {
	for _, o := range p.options {
		if value, found := strings.CutPrefix(o.name, word+"="); found {
			return value
		}
	}
	return ""
}

func (p plan) meets(needs string) bool {
	for condition := range strings.FieldsSeq(needs) {
		if !slices.ContainsFunc(strings.Split(condition, "|"), func(word string) bool {
			word, negated := strings.CutPrefix(word, "!")
			return p.has(word) != negated
		}) {
			return false
		}
	}
	return true
}

func (p plan) admits(o option) bool {
	group, _, _ := strings.Cut(o.name, "=")
	return !p.has(group) && p.meets(o.needs)
}

func (p plan) ofKind(kinds ...optionKind) (options []option) {
	return slices.DeleteFunc(slices.Clone(p.options), func(o option) bool { return !slices.Contains(kinds, o.kind) })
}

func (p plan) words() (words []string) {
	for _, o := range p.options {
		words = append(words, o.name)
	}
	return words
}

func (p plan) String() string {
	return strings.TrimSpace(fmt.Sprint(p.seed, " ", strings.Join(p.words(), " ")))
}

// drawPlan draws a deployment, and then only a few of the workloads, faults and operations. A fault that shares a
// trial with few others strikes more often, and is not undone by them.
func drawPlan(seed uint64) plan {
	p := plan{seed: seed}
	rng, all := p.random("plan"), plan{options: trialOptions()}
	for _, o := range all.ofKind(deploymentOption) {
		if rng.Float64() < o.chance && p.admits(o) {
			p.options = append(p.options, o)
		}
	}
	counts := []int{
		workloadOption: 2 + rng.IntN(3), faultOption: 1 + rng.IntN(3), operationOption: rng.IntN(4),
		secondFaultOption: rng.IntN(3),
	}
	if p.has("group") { // a group does nothing by itself
		counts[operationOption] = max(counts[operationOption], 2)
	}
	for kind := workloadOption; kind <= secondFaultOption; kind++ {
		for range counts[kind] {
			var chosen option
			var weights float64
			for _, o := range all.ofKind(kind) {
				if !p.admits(o) {
					continue
				}
				if weights += o.chance; rng.Float64()*weights < o.chance {
					chosen = o
				}
			}
			if weights > 0 {
				p.options = append(p.options, chosen)
			}
		}
	}
	return planOf(seed, p.words())
}

// drawPlanWith returns the first plan from a seed on that meets conditions, which are written like an option's needs.
func drawPlanWith(seed uint64, conditions string) (plan, error) {
	const most = 20_000
	for n := range uint64(most) {
		if p := drawPlan(seed + n); p.meets(conditions) {
			return p, nil
		}
	}
	return plan{}, fmt.Errorf("none of %d plans meets %q; choose fewer words, from: %v", most, conditions,
		plan{options: trialOptions()}.words())
}

// planOf returns the plan with those of the words whose needs are met.
func planOf(seed uint64, words []string) plan {
	p := plan{seed: seed}
	for _, o := range trialOptions() {
		if slices.Contains(words, o.name) && p.admits(o) {
			p.options = append(p.options, o)
		}
	}
	return p
}

// parsePlan reads the result of plan.String.
func parsePlan(text string) (plan, error) {
	first, rest, _ := strings.Cut(strings.TrimSpace(text), " ")
	seed, err := strconv.ParseUint(first, 10, 64)
	if err != nil {
		return plan{}, fmt.Errorf("the plan %q must start with its seed, as in \"7 nodes=3 kill\"", text)
	}
	words := strings.Fields(rest)
	p := planOf(seed, words)
	for _, word := range words {
		all := trialOptions()
		at := slices.IndexFunc(all, func(o option) bool { return o.name == word })
		if at < 0 {
			return plan{}, fmt.Errorf("a plan has no word %q; choose from: %v", word, plan{options: all}.words())
		}
		if !slices.Contains(p.words(), word) {
			return plan{}, fmt.Errorf("the word %q needs %q, and must be the only one of its name", word, all[at].needs)
		}
	}
	return p, nil
}

// without drops words, and those that depend on them.
func (p plan) without(words ...string) plan {
	return planOf(p.seed, slices.DeleteFunc(p.words(), func(w string) bool { return slices.Contains(words, w) }))
}

// TestTrialsKnowEverySetting fails when a setting is added, until a trial draws it or it is listed as irrelevant.
func TestTrialsKnowEverySetting(t *testing.T) {
	known := strings.Fields(baseSettings)
	for _, o := range trialOptions() {
		known = append(known, strings.Fields(o.env)...)
	}
	for i, setting := range known {
		known[i], _, _ = strings.Cut(setting, "=")
	}
	mustCover(t, "configuration.md", "(?m)^\\| `(KAI_[A-Z_]+)` \\|", known, irrelevantSettings)
}

// TestTrialsKnowEveryCommand is the same for commands.
func TestTrialsKnowEveryCommand(t *testing.T) {
	mustCover(t, "cli.md", "(?m)^## kai (.+)$", slices.Clone(trialCommands), irrelevantCommands)
}

// mustCover compares the names on a generated page of the reference with those that are used or excused.
func mustCover(t *testing.T, page, pattern string, used []string, excused map[string][]string) {
	text, err := os.ReadFile("../../docs/reference/" + page)
	if err != nil {
		t.Fatal(err)
	}
	for _, names := range excused {
		for _, name := range names {
			if slices.Contains(used, name) {
				t.Errorf("%s is both used and listed as irrelevant", name)
			}
			used = append(used, name)
		}
	}
	var documented []string
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
		if documented = append(documented, match[1]); !slices.Contains(used, match[1]) {
			t.Errorf("no trial uses %s: add it in options_test.go, or list it there as irrelevant", match[1])
		}
	}
	for _, name := range used {
		if !slices.Contains(documented, name) {
			t.Errorf("%s has no %s: remove it from options_test.go", page, name)
		}
	}
}

func TestPlans(t *testing.T) {
	drawn := map[string]int{}
	for seed := range uint64(1000) {
		p := drawPlan(seed)
		if again, err := parsePlan(p.String()); err != nil || again.String() != p.String() {
			t.Fatalf("the plan %v is read as %v: %v", p, again, err)
		}
		environment := map[string]string{"KAI_BACKUP_URL": map[bool]string{true: "s3://b?region=r"}[p.has("bucket")]}
		for _, o := range p.options {
			drawn[o.name]++
			for setting := range strings.FieldsSeq(o.env) {
				if name, value, found := strings.Cut(setting, "="); found && name != "KAI_BACKUP_REQUIRE_SIGNED" {
					environment[name] = value
				}
			}
		}
		if _, err := config.Load(environment); err != nil {
			t.Fatalf("a node refuses the settings of the plan %v: %v", p, err)
		}
	}
	for _, o := range trialOptions() {
		if drawn[o.name] < 3 {
			t.Errorf("only %d of 1,000 plans have %s", drawn[o.name], o.name)
		}
	}
	for _, text := range []string{"", "kill", "1 kil", "1 hibernate", "1 nodes=2 nodes=3"} {
		if p, err := parsePlan(text); err == nil {
			t.Errorf("%q is accepted as %v", text, p)
		}
	}
	if p, err := drawPlanWith(1, "group !kill"); err != nil || !drawPlan(p.seed).meets("group !kill") {
		t.Errorf("the first plan with a group and no kill is %v: %v", p, err)
	}
	p := planOf(1, []string{"nodes=3", "bucket=dir", "hibernate", "kill"})
	if got := p.without("bucket=dir").String(); got != "1 nodes=3 kill" {
		t.Errorf("without its bucket, %v is %s", p, got)
	}
}
