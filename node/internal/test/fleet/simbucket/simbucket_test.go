package simbucket

import (
	"context"
	"testing"

	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"

	"kai/backup"
)

func TestRefusesTheSameNamesAsADirectory(t *testing.T) {
	directory, err := backup.OpenDir(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	simulated := new(Bucket).Open(func(context.Context, string) error { return nil })
	ctx := t.Context()
	requests := map[Op]func(b *blob.Bucket, key string) error{
		Write:  func(b *blob.Bucket, key string) error { return b.WriteAll(ctx, key, []byte("x"), nil) },
		Delete: func(b *blob.Bucket, key string) error { return b.Delete(ctx, key) },
		Read: func(b *blob.Bucket, key string) error {
			_, err := b.ReadAll(ctx, key)
			return err
		},
		Stat: func(b *blob.Bucket, key string) error {
			_, err := b.Attributes(ctx, key)
			return err
		},
		List: func(b *blob.Bucket, key string) error {
			_, _, err := b.ListPage(ctx, blob.FirstPageToken, 10, &blob.ListOptions{Prefix: key})
			return err
		},
	}
	refusal := func(err error) bool { return err != nil && gcerrors.Code(err) != gcerrors.NotFound }
	keys := []string{
		"a/b", "", ".", "a/", "/", "/a", "a//b", "a//", "a//b/", "a/../b", "a/./b", `a\b/c`, "a\x00/b", ".kai-a/b",
		"a/.kai-b", "a/b.kai-c",
	}
	for op, request := range requests {
		for _, key := range keys {
			want, got := request(directory, key), request(simulated, key)
			if refusal(got) != refusal(want) {
				t.Errorf("%s %q: got %v, but a directory answers %v", op, key, got, want)
			}
		}
	}
}
