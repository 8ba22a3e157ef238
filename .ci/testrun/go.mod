module kai/ci/testrun

go 1.26.0
