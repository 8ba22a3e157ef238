module kai/ci/testrun

go 1.27.0
