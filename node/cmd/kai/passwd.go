package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"kai/node/internal/base/textfile"
	"kai/node/internal/frontend/users"
)

func (a app) passwdCommand() *cobra.Command {
	var file string
	var fast, keep bool
	cmd := &cobra.Command{
		Use: "passwd USER", Short: "Hash a password for KAI_AUTH_FILE", Args: cobra.ExactArgs(1),
		Long: `Read a password from stdin, and make a line with its salted hash for KAI_AUTH_FILE.
The line replaces USER:PASSWORD, and is valid only for that name.

With --file, the line replaces the user's passwords in that file, or adds the user. The file
is replaced atomically, and only if a node would load the result. Otherwise the line is
printed. If stdout is a file that is not empty, a newline comes first, in case that file lacks
its last one. A pipe, such as one to tee -a, gets no such newline.

A node checks a hash at the user's first login after each start, which takes a fraction of a
second for each user. --fast avoids that, and accepts only a password from kai keygen.

Give all nodes the same line. During an upgrade, wait until all nodes run the new release.`,
		Example: "  (umask 077; kai keygen > shop.password)\n  kai passwd shop --fast --file users < shop.password",
		RunE: func(cmd *cobra.Command, args []string) error {
			if keep && file == "" {
				return failed{exitUsage, errors.New("--keep needs --file")}
			}
			line, err := a.hashPassword(cmd.Context(), args[0], fast)
			if err != nil {
				return err
			}
			if file != "" {
				return a.setPassword(cmd.Context(), file, line, keep)
			}
			if holdsText(a.stdout) {
				line = "\n" + line
			}
			if _, err := fmt.Fprintln(a.stdout, line); err != nil {
				return failed{exitFailure, fmt.Errorf("cannot write the line: %w", err)}
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&file, "file", "", "update or create this user file instead of printing the line")
	cmd.Flags().BoolVar(&fast, "fast", false, "make a hash that delays no login; needs a password from kai keygen")
	cmd.Flags().BoolVar(&keep, "keep", false, "keep the user's other passwords in the file, to rotate them")
	return cmd
}

// holdsText reports whether w is a regular file that is not empty. A shell opens it for writing only, so its last byte
// is unknown.
func holdsText(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular() && info.Size() > 0
}

// hashPassword returns the user's line for the password on stdin, and warns about that password.
func (a app) hashPassword(ctx context.Context, name string, fast bool) (line string, err error) {
	password, err := a.readPassword(ctx)
	if err != nil {
		return "", err
	}
	if fast {
		line, err = users.FastHashedLine(name, password)
	} else {
		line, err = users.HashedLine(name, password, users.Iterations)
	}
	if err != nil {
		return "", failed{exitUsage, err}
	}
	for _, w := range users.ReviewNewPassword(name, password) {
		_, _ = fmt.Fprintf(a.stderr, "warning: the input %s; %s\n", w.Problem, w.Fix)
	}
	if !fast && users.Generated(password) {
		_, _ = fmt.Fprintln(a.stderr, "hint: add --fast for a password from kai keygen, so that no login waits")
	}
	return line, nil
}

// setPassword puts a hashed line into the user file at path, and reports what has changed.
func (a app) setPassword(ctx context.Context, path, line string, keep bool) error {
	var edit users.Edit
	created, err := updateFile(ctx, path, func(old []byte) (text []byte, err error) {
		edit, err = users.SetPassword(old, line, keep)
		return edit.Text, err
	})
	if err != nil {
		return failed{exitFailure, fmt.Errorf("cannot update %s: %w", path, err)}
	}
	if created {
		_, _ = fmt.Fprintf(a.stderr, "created %s, which only its owner can read\n", path)
	}
	done := "replaced the password of user %s"
	switch {
	case edit.Earlier == 0 && !edit.User.Restricted():
		done = "added user %s, who can read and write all keys"
	case edit.Earlier == 0:
		done = "added user %s"
	case keep:
		done = "added a password for user %s"
	case edit.Earlier > 1:
		done = "replaced all passwords of user %s"
	}
	_, _ = fmt.Fprintf(a.stderr, done+"\n", edit.User.Name)
	for _, w := range edit.Table.Warnings() {
		_, _ = fmt.Fprintf(a.stderr, "warning: line %d %s; %s\n", w.Line, w.Problem, w.Fix)
	}
	return nil
}

// readPassword returns stdin without a byte order mark and a final line end.
func (a app) readPassword(ctx context.Context) (string, error) {
	stdin, err := a.input(ctx, "pipe the password to stdin, or redirect a file that holds it")
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(io.LimitReader(textfile.NewReader(stdin), 2*users.MaxCredential))
	if err != nil {
		return "", failed{exitFailure, fmt.Errorf("cannot read the password: %w", err)}
	}
	return strings.TrimRight(string(text), "\r\n"), nil
}
