module kai/ci/overlay

go 1.27.0
