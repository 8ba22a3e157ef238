package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"kai/node/internal/cli/datactl"
	"kai/node/internal/cli/moveplan"
	"kai/node/internal/cli/progress"
)

func (a app) moveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "move", Short: "Move a running application from memcached to Kai", Args: cobra.NoArgs,
		Long: `Move a running application from memcached to Kai, through memcached's proxy. The steps
are plan, check, switch and finish; see docs/moving-in.md. The cluster keeps the stage
in the key ` + moveplan.StateKey + `, and a step that does not suit the stage is refused.`,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(a.movePlanCommand(), a.moveCheckCommand(), a.moveSwitchCommand(), a.moveBackCommand(),
		a.moveFinishCommand(), a.moveStatusCommand())
	return cmd
}

func (a app) movePlanCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "plan --library NAME --from-memcached HOST:PORT", Args: cobra.NoArgs,
		Short: "Record a move, and print the configuration of its proxies",
		Long: `Record a move in the cluster, and print the configuration of its proxies. Spell and order
the memcached servers as the application does. The proxies reach Kai at --server.
The plan can be replaced until kai move check has passed, and printed again at any time.`,
		Example: "  kai move plan --server kai:11211 --library dalli --from-memcached cache1:11211 > move.lua",
	}
	f := newDataFlags(cmd, time.Minute)
	library := cmd.Flags().String("library", "", "the application's client: "+strings.Join(moveplan.Libraries, ", "))
	sources := cmd.Flags().StringArray("from-memcached", nil, "host:port of a memcached; repeat it for each server")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		target, err := a.server(f)
		if err != nil {
			return err
		}
		plan := moveplan.Plan{Library: *library, Kai: target.Addr}
		for _, value := range *sources {
			addr, err := plainAddress("--from-memcached", value)
			if err != nil {
				return err
			}
			plan.Sources = append(plan.Sources, addr)
		}
		if err := plan.Validate(); err != nil {
			return err
		}
		m, err := target.OpenMove(cmd.Context())
		if err != nil {
			return dataExit(err)
		}
		defer m.Close()
		if err = m.Plan(cmd.Context(), plan); err == nil {
			_, err = io.WriteString(a.stdout, plan.Config())
		}
		return dataExit(err)
	}
	return cmd
}

func (a app) moveCheckCommand() *cobra.Command {
	s := a.newMoveStep(&cobra.Command{
		Use: "check --proxy HOST:PORT", Short: "Check the proxies before clients use them",
		Long: `Read every key of the sources through each proxy, and try each kind of write, with and
without noreply. Refuse another hash, an omitted server, a proxy that drops a command,
and a cluster that holds other data. Keys that are on the wrong server are printed.
The proxies serve no application until the check has passed.`,
		Example: "  kai move check --proxy proxy1:11211 --proxy proxy2:11211",
	})
	s.needProxies("host:port of a proxy; repeat it for each")
	return s.runs(func(ctx context.Context, m *datactl.Move) error { return m.Check(ctx, s.proxies, s.options) })
}

func (a app) moveSwitchCommand() *cobra.Command {
	s := a.newMoveStep(&cobra.Command{
		Use: "switch --proxy HOST:PORT", Short: "Repair Kai's copy, and put Kai in charge",
		Long: `Repeat the check, compare and repair all keys, and put Kai in charge on all proxies at one
instant. From the comparison on, a write fails unless it reaches both memcached and Kai.
If the comparison fails, memcached stays in charge.`,
		Example: "  kai move switch --proxy proxy1:11211",
	})
	s.needProxies("host:port of any one proxy")
	return s.runs(func(ctx context.Context, m *datactl.Move) error {
		if len(s.proxies) > 1 {
			return failed{exitUsage, errors.New("give one --proxy: the switch acts on all of them")}
		}
		s.options.Proxy = &s.proxies[0]
		return m.Switch(ctx, s.options)
	})
}

func (a app) moveBackCommand() *cobra.Command {
	s := a.newMoveStep(&cobra.Command{
		Use: "back", Short: "Put memcached in charge again", Example: "  kai move back",
		Long: `Put memcached in charge again. Applications lose the keys that it has evicted or lost in
a restart, so those are counted first, unless --max-extra-percent is 100. Then all keys
are compared: going back is refused if it could undo a write that only Kai has, and
those keys are printed.`,
	})
	maxExtraFlag(s.cmd, &s.options.MaxExtraPercent)
	return s.runs(func(ctx context.Context, m *datactl.Move) error { return m.Back(ctx, s.options) })
}

func (a app) moveFinishCommand() *cobra.Command {
	s := a.newMoveStep(&cobra.Command{
		Use: "finish", Short: "Stop writing to memcached", Example: "  kai move finish",
		Long: `Check that Kai has every record of memcached, and make the proxies use Kai alone.
Clients may then connect to Kai. There is no way back.`,
	})
	force := s.cmd.Flags().Bool("force", false, "do not read memcached, and give up what only it has")
	return s.runs(func(ctx context.Context, m *datactl.Move) error { return m.Finish(ctx, s.options, *force) })
}

func (a app) moveStatusCommand() *cobra.Command {
	return a.newMoveStep(&cobra.Command{
		Use: "status", Short: "Show the stage of the move", Example: "  kai move status",
		Long: "Show the plan and the stage of the move, and the next step.",
	}).runs(func(context.Context, *datactl.Move) error { return nil })
}

// moveStep is a command that acts on the cluster's move, and prints the resulting state.
type moveStep struct {
	app     app
	cmd     *cobra.Command
	data    *dataFlags
	out     *output
	proxies []datactl.Server
	options datactl.CompareOptions
}

func (a app) newMoveStep(cmd *cobra.Command) *moveStep {
	cmd.Args = cobra.NoArgs
	return &moveStep{app: a, cmd: cmd, data: newDataFlags(cmd, time.Minute), out: newOutput(cmd)}
}

func (s *moveStep) needProxies(usage string) {
	values := s.cmd.Flags().StringArray("proxy", nil, usage)
	maxExtraFlag(s.cmd, &s.options.MaxExtraPercent)
	s.cmd.PreRunE = func(*cobra.Command, []string) error {
		if len(*values) == 0 {
			return errors.New("name a proxy with --proxy")
		}
		for _, value := range *values {
			addr, err := plainAddress("--proxy", value)
			if err != nil {
				return err
			}
			s.proxies = append(s.proxies, datactl.Server{Addr: addr, Timeout: s.data.timeout})
		}
		return nil
	}
}

func (s *moveStep) runs(step func(context.Context, *datactl.Move) error) *cobra.Command {
	s.cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		target, err := s.app.server(s.data)
		if err != nil {
			return err
		}
		m, err := target.OpenMove(cmd.Context())
		if err != nil {
			return dataExit(err)
		}
		defer m.Close()
		steps := &stepProgress{reporter: progress.New(s.app.stderr)}
		differences := []shownDifference{}
		s.options.Progress, s.options.Found = steps.count, s.app.showDifferences(steps, s.out.isJSON(), &differences)
		err = step(cmd.Context(), m)
		steps.finish()
		if s.out.isJSON() {
			err = errors.Join(err, printJSON(s.app.stdout, shownMove{m.State, differences}))
		} else if err == nil {
			printMove(s.app.printer(), m.State)
		}
		return dataExit(err)
	}
	return s.cmd
}

// shownMove is the JSON output of a moveStep.
type shownMove struct {
	moveplan.State
	Differences []shownDifference `json:"differences"`
}

func printMove(p printer, s moveplan.State) {
	if s.Stage == "" {
		p.line("the cluster has no move")
	} else {
		p.line(fmt.Sprintf("plan: from %s (%s) to %s", strings.Join(s.Sources, ", "), s.Library, s.Kai))
		p.line(fmt.Sprintf("stage: %s", s.Stage))
	}
	p.line("next: " + datactl.NextStep(s.Stage))
}

// plainAddress parses the address of a server that is used without TLS.
func plainAddress(flag, value string) (string, error) {
	addr, useTLS, err := parseServer(flag, value)
	if err == nil && useTLS {
		err = fmt.Errorf("%s needs a port without TLS", flag)
	}
	return addr, err
}
