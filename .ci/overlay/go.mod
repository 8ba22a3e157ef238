module kai/ci/overlay

go 1.26.0
