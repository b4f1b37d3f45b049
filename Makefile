# The targets only call Go and the scripts in .ci. See .github/CONTRIBUTING.md.

.PHONY: help check test lint fmt bench ci ci-full

help:
	@echo 'make check     lint and test; run it before each commit'
	@echo 'make test      run the short tests of the public modules'
	@echo 'make lint      run the linters, and check the documents'
	@echo 'make fmt       format the code and its imports'
	@echo 'make bench     compare with gRPC, NATS and others; ROWS=Typed selects some rows'
	@echo 'make ci        run what every change has to pass; needs Linux, root and Docker'
	@echo 'make ci-full   also run the long tests, and those with large servers'

check: lint test

test:
	go test ./...
	go test -C transport/memberlist ./...
	go test -C metrics ./...

lint:
	.ci/run lint
	.ci/run docs

fmt:
	.ci/run lint fmt

bench:
	go run -C internal/test/bench ./report -rows '$(ROWS)'

ci:
	.ci/run

ci-full:
	.ci/run full
