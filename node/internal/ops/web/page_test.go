package web

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
)

func getPage(path string, header http.Header) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, path, nil)
	r.Header = header
	w := httptest.NewRecorder()
	Handler(&fake{}).ServeHTTP(w, r)
	return w
}

func TestPageIsUnder200KBCompressed(t *testing.T) {
	total := 0
	for path := range assets {
		if path == "/" {
			continue // the same file as /index.html
		}
		w := getPage(path, http.Header{"Accept-Encoding": {"gzip, deflate, br"}})
		total += w.Body.Len()
		unzipped, err := gzip.NewReader(w.Body)
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		got, err := io.ReadAll(unzipped)
		want, _ := pageFiles.ReadFile("page" + path)
		if err != nil || !bytes.Equal(got, want) || w.Header().Get("Content-Type") == "" {
			t.Errorf("%s: %d of %d bytes, header %v, error %v", path, len(got), len(want), w.Header(), err)
		}
	}
	t.Logf("the console is %d bytes compressed", total)
	if total == 0 || total >= 200_000 {
		t.Error("the limit is 200,000 bytes")
	}
}

func TestPageIsCompressedOnlyIfAccepted(t *testing.T) {
	for accept, want := range map[string]string{
		"": "", "br": "", "gzip;q=0": "", "br, gzip; q=0.000": "", "gzip": "gzip", "br, GZIP;q=0.5": "gzip",
	} {
		w := getPage("/", http.Header{"Accept-Encoding": {accept}})
		got := w.Header().Get("Content-Encoding")
		if plain := strings.HasPrefix(w.Body.String(), "<!doctype html>"); got != want || plain != (want == "") {
			t.Errorf("Accept-Encoding %q: Content-Encoding %q, plain body: %v", accept, got, plain)
		}
	}
}

func TestPageIsRevalidated(t *testing.T) {
	first := getPage("/console.js", http.Header{}).Header()
	if first.Get("Cache-Control") != "no-cache" {
		t.Errorf("header %v", first)
	}
	cached := http.Header{"If-None-Match": {first.Get("ETag")}}
	if w := getPage("/console.js", cached); w.Code != http.StatusNotModified || w.Body.Len() != 0 {
		t.Errorf("unchanged file: status %d with %d bytes", w.Code, w.Body.Len())
	}
	if w := getPage("/style.css", cached); w.Code != http.StatusOK {
		t.Errorf("other content: status %d", w.Code)
	}
}

// Relative URLs keep the console on its own origin, and let it work behind a proxy's path prefix.
func TestPageRefersOnlyToItsOwnFiles(t *testing.T) {
	index := getPage("/", http.Header{}).Body.String()
	links := regexp.MustCompile(`(?:src|href)="([^"]*)"`).FindAllStringSubmatch(index, -1)
	if len(links) == 0 {
		t.Fatal("index.html loads nothing")
	}
	for _, link := range links {
		if !isPageFile("/" + link[1]) {
			t.Errorf("index.html refers to %q", link[1])
		}
	}
	for _, path := range []string{"/", "/console.js", "/style.css"} {
		for _, url := range regexp.MustCompile(`https?://[^/]*`).FindAll(assets[path]().plain, -1) {
			if string(url) != "http://www.w3.org" { // the names of XML namespaces
				t.Errorf("%s refers to %s", path, url)
			}
		}
	}
}

func TestPageShipsItsLicenses(t *testing.T) {
	notices := getPage("/licenses.txt", http.Header{}).Body.String()
	for _, want := range []string{"== preact ==", "== uplot ==", "Permission is hereby granted"} {
		if !strings.Contains(notices, want) {
			t.Errorf("licenses.txt lacks %q", want)
		}
	}
}
