package web

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"
)

// pageFiles is the console as `make console` builds it from the sources in ui.
//
//go:embed page
var pageFiles embed.FS

// pageTypes replaces mime.TypeByExtension, whose answers depend on the host.
var pageTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".txt":  "text/plain; charset=utf-8",
	".svg":  "image/svg+xml",
}

// asset is one file of the console.
type asset struct {
	contentType    string
	digest         string
	plain, gzipped []byte
}

// assets maps URL paths to files. Each file is compressed when it is first requested.
var assets = func() map[string]func() asset {
	all := map[string]func() asset{}
	entries, _ := pageFiles.ReadDir("page") // embedded, so it cannot fail
	for _, entry := range entries {
		all["/"+entry.Name()] = sync.OnceValue(func() asset { return loadAsset(entry.Name()) })
	}
	all["/"] = all["/index.html"]
	return all
}()

// loadAsset ignores errors, because it reads from and writes to memory.
func loadAsset(name string) asset {
	plain, _ := pageFiles.ReadFile("page/" + name)
	var gzipped bytes.Buffer
	w, _ := gzip.NewWriterLevel(&gzipped, gzip.BestCompression)
	_, _ = w.Write(plain)
	_ = w.Close()
	digest := sha256.Sum256(plain)
	return asset{pageTypes[path.Ext(name)], fmt.Sprintf("%x", digest[:12]), plain, gzipped.Bytes()}
}

// isPageFile reports whether servePage has a file for a URL path. Only such paths are open without a token.
func isPageFile(path string) bool { return assets[path] != nil }

// servePage serves the console's files. Browsers revalidate them on each load, so an upgrade takes effect at once.
func servePage(w http.ResponseWriter, r *http.Request) {
	if !isPageFile(r.URL.Path) {
		http.NotFound(w, r)
		return
	}
	file := assets[r.URL.Path]()
	h := w.Header()
	body, tag := file.plain, file.digest
	if acceptsGzip(r.Header.Get("Accept-Encoding")) {
		body, tag = file.gzipped, tag+"-gzip"
		h.Set("Content-Encoding", "gzip")
	}
	h.Set("Content-Type", file.contentType)
	h.Set("Cache-Control", "no-cache")
	h.Set("ETag", strconv.Quote(tag))
	h.Add("Vary", "Accept-Encoding")
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
}

// acceptsGzip reports whether an Accept-Encoding header lists gzip with a weight above zero.
func acceptsGzip(header string) bool {
	for entry := range strings.SplitSeq(strings.ToLower(strings.ReplaceAll(header, " ", "")), ",") {
		if coding, weight, weighted := strings.Cut(entry, ";q="); coding == "gzip" {
			return !weighted || strings.Trim(weight, "0.") != ""
		}
	}
	return false
}
