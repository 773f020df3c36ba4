# The steps of `.ci/run quick`.

install_packages
check_format

step "go vet"
go vet -tags slow ./...

step "all tests"
# work takes long, and in alphabetical order it would run alone at the end.
.ci/test ./work ./... | tee "$fresh/last.log"
