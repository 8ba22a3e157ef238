package config

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var (
	bucketSchemes = []string{"file", "gs", "s3"}
	localPath     = regexp.MustCompile(`^(/|\.\.?/|~|\$\{?HOME\b)`)
	afterScheme   = regexp.MustCompile(`(?i)://|%3A%2F%2F`)
	upToLastAt    = regexp.MustCompile(`(?s)^[^/].*(@|%40)`)
)

// CheckBucketURL validates a bucket URL in canonical form without opening it. The empty URL is valid. An error's
// text continues a sentence that begins with the URL.
func CheckBucketURL(s string) error {
	if s == "" {
		return nil
	}
	u, err := url.Parse(s)
	switch {
	case err == nil && u.Scheme == "":
		return errors.New("is ambiguous: without s3://, gs:// or file:// it may be a bucket or a directory")
	case err != nil || !slices.Contains(bucketSchemes, u.Scheme):
		return errors.New("is not an s3://, gs:// or file:// URL")
	case u.Scheme == "file" && (u.Host != "" || len(u.Path) < 2 || strings.ContainsAny(s, "?#%")):
		return errors.New("is not file:// followed by an absolute path without ?, # and %")
	case u.Scheme != "file" && (u.Host == "" || strings.Trim(u.Path, "/") != ""):
		return errors.New("must name a bucket, with any directory given only as ?prefix=dir/")
	case u.Query().Has("prefix") && !strings.HasSuffix(u.Query().Get("prefix"), "/"):
		return errors.New("has a prefix that does not end in /")
	}
	return nil
}

// BucketURL converts any form that KAI_BACKUP_URL accepts to a validated URL in canonical form.
func BucketURL(text string, environ map[string]string) (string, error) {
	l := newLoader(environ)
	canonical := l.bucketURL(text)
	if len(l.faults) > 0 {
		return "", fmt.Errorf("bucket %q: %s; %s", MaskBucketURL(text), l.faults[0].Problem, l.faults[0].Fix)
	}
	if err := CheckBucketURL(canonical); err != nil {
		return "", fmt.Errorf("bucket %q %w", MaskBucketURL(text), err)
	}
	return canonical, nil
}

// bucketURL turns a local path into a file:// URL, and s3://bucket/dir into s3://bucket?prefix=dir/.
func (l *loader) bucketURL(raw string) string {
	value := Clean(raw)
	if dir := strings.TrimPrefix(value, "file://"); localPath.MatchString(Clean(dir)) {
		if literal, ok := strings.CutPrefix(raw, "file://"); ok && CheckBucketURL(raw) == nil {
			dir = literal // path rejects it if it holds snapshots and means another directory
		}
		dir = l.path("KAI_BACKUP_URL", dir, "", hasEntries)
		if abs, err := filepath.Abs(dir); err == nil && !filepath.IsAbs(dir) {
			dir = abs
		}
		return "file://" + dir
	}
	u, err := url.Parse(value)
	if cause, _ := syntaxHint(value); err != nil || cause != "" || u.Scheme != "s3" && u.Scheme != "gs" {
		return value
	}
	if strings.Contains(u.Host, ":") && strings.Contains(u.Path, "@") {
		return value // a password with a slash, which must not become a prefix
	}
	if removeCredentials(u) {
		value = u.String()
		l.warn("KAI_BACKUP_URL", "contains credentials, which are ignored",
			"remove them, and use the provider's variables, such as AWS_ACCESS_KEY_ID")
	}
	if dir := strings.Trim(u.Path, "/"); dir != "" && !u.Query().Has("prefix") {
		dir = strings.ReplaceAll(url.QueryEscape(dir), "%2F", "/")
		u.Path, u.RawQuery = "", strings.TrimPrefix(u.RawQuery+"&prefix="+dir+"/", "&")
		return u.String()
	}
	return value
}

// removeCredentials removes user:password@ from a bucket's URL and from its endpoint, and reports whether there was
// any. The drivers do not use them, and the URL appears in logs, status and settings. The exception is the endpoint of
// an anonymous bucket, which receives them as basic authentication.
func removeCredentials(u *url.URL) (found bool) {
	found, u.User = u.User != nil, nil
	query := u.Query()
	anonymous, _ := strconv.ParseBool(query.Get("anonymous"))
	endpoint, err := url.Parse(query.Get("endpoint"))
	if err != nil || endpoint.User == nil || anonymous {
		return found
	}
	endpoint.User = nil
	query.Set("endpoint", endpoint.String())
	u.RawQuery = strings.NewReplacer("%2F", "/", "%3A", ":").Replace(query.Encode())
	return true
}

// PublicBackupURL is BackupURL for logs, status and settings: without the credentials that an endpoint may have kept.
func (c Config) PublicBackupURL() string {
	if u, err := url.Parse(c.BackupURL); err == nil {
		if endpoint, err := url.Parse(u.Query().Get("endpoint")); err == nil && endpoint.User != nil {
			return MaskBucketURL(c.BackupURL)
		}
	}
	return c.BackupURL
}

// MaskBucketURL hides user:password@ in a bucket's URL and in its endpoint, for a message. It does not parse the text,
// which may be invalid precisely because of the password.
func MaskBucketURL(text string) string {
	if localPath.MatchString(Clean(text)) {
		return text
	}
	var out strings.Builder
	separators := append(afterScheme.FindAllString(text, -1), "")
	for i, part := range afterScheme.Split(text, -1) {
		out.WriteString(upToLastAt.ReplaceAllString(part, masked+"$1") + separators[i])
	}
	return out.String()
}
