# What `make lint` looks at. A short list, on purpose: each linter here finds
# faults, not tastes. Every exception has its reason beside it.
version: "2"

run:
  build-tags: [deploy]

linters:
  default: none
  enable:
    - errcheck    # an error that nobody looks at
    - govet
    - staticcheck
    - ineffassign
    - unused
    - unconvert
    - errorlint   # errors compared by == or by a type assertion: wrapping breaks both
    - bodyclose   # the HTTP client leaks a connection
    - misspell
    - nolintlint  # a nolint without its linter and its reason
  settings:
    errcheck:
      exclude-functions:
        # Printing to a terminal or into memory: nothing could be done about a failure,
        # and what must be known to have been written is flushed and checked.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        # A connection is closed to end it. What was lost with it shows elsewhere.
        - (net.Conn).Close
        - (net.Listener).Close
        - (*github.com/musterhq/muster/internal/network/transport.conn).Close
    nolintlint:
      require-explanation: true
      require-specific: true
    staticcheck:
      checks:
        - all
        - -ST1003 # names as golint had them: etcd's wire types have others
        - -ST1005 # error strings in lower case: some begin with the name of a method or field
        - -QF* # not faults: other ways to write the same
  exclusions:
    rules:
      # Tests drop the errors of tidying up and of what they do to break things;
      # goleak and the test's own checks see what matters.
      # They also ask for the very same error value, and misspell on purpose.
      - path: _test\.go
        linters: [errcheck, errorlint, misspell]
      # A deferred Close closes what was only read, or follows another error.
      # What was written is closed, and checked, before it counts.
      - linters: [errcheck]
        source: 'defer [a-zA-Z.]+\.Close\(\)'
      # S2 is part of the log's format. X25519 keys are short enough for a flag, and backups
      # that are encrypted to one can't also be encrypted to a post-quantum key.
      - linters: [staticcheck]
        text: 'SA1019: .*(compress/s2\.Encode|age\.(ParseX25519Recipient|GenerateX25519Identity)) is deprecated'
      # io.Reader promises io.EOF itself, never wrapped.
      - linters: [errorlint]
        source: '[!=]= io\.EOF'

formatters:
  enable:
    - gofmt
    - goimports
  settings:
    goimports:
      local-prefixes: [github.com/musterhq/muster]
