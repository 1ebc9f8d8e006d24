# Names for the commands people look for here. Each is one script or one command; none needs make.
.PHONY: demo install uninstall test docs simulate real-llm real-llm-stop bench bench-globus fuzz format lint clean
.PHONY: deb rpm tarball wheel packages check-floor check-packages

demo:
	scripts/demo

# Both read PREFIX and DESTDIR.
install:
	@scripts/install

uninstall:
	@scripts/install --remove

test:
	scripts/test

docs:
	scripts/docs

simulate:
	scripts/simulate

real-llm:
	scripts/real-llm start

real-llm-stop:
	scripts/real-llm stop

bench:
	scripts/bench proxy

bench-globus:
	scripts/bench globus

fuzz:
	scripts/fuzz

deb rpm tarball wheel:
	scripts/package $@

packages:
	scripts/package deb rpm tarball wheel

check-floor:
	scripts/check-floor

check-packages:
	scripts/check-packages

format:
	swift format format --in-place --parallel --recursive Sources Tests Package.swift

lint:
	scripts/lint

clean: real-llm-stop
	rm -rf .build .build-*
