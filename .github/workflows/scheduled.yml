# Checks that are slow, or whose result can change without a commit. They are separate from .ci/run, so that they block no change.
name: scheduled
on:
  schedule:
    # Weekly, because a run takes hours, and a private repository pays for them.
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: scheduled-${{ github.ref }}
  cancel-in-progress: true

jobs:
  simulation:
    name: Fault simulation with new seeds
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      # Each run takes the next range above the seeds of .ci/run. A rerun keeps its number, and so its seeds.
      - name: Simulate
        run: |
          export ESDB_ROLLOUT_SEEDS=10000
          export ESDB_ROLLOUT_SEED=$((200000000 + GITHUB_RUN_NUMBER * ESDB_ROLLOUT_SEEDS))
          echo "ESDB_ROLLOUT_SEED=$ESDB_ROLLOUT_SEED ESDB_ROLLOUT_SEEDS=$ESDB_ROLLOUT_SEEDS"
          cargo simulate --locked

  crashes:
    name: The whole crash sweep, shard ${{ matrix.shard }}
    # The sweep takes hours and grows with every decision, whereas a hosted job ends after six hours.
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1, 2, 3]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - run: cargo simulate --locked --no-run
      - run: cargo crashes
        env:
          ESDB_ROLLOUT_SHARD: ${{ strategy.job-index }}/${{ strategy.job-total }}

  fuzz:
    name: A build of the fuzz targets
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      # They are a workspace of their own, which takes the versions of the program's libraries from its lock file.
      - run: cp Cargo.lock .fuzz && cargo build --manifest-path .fuzz/Cargo.toml

  properties:
    name: Property tests and tests in virtual time, with a new seed
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - name: Test
        run: |
          export PROPTEST_RNG_SEED="$GITHUB_RUN_NUMBER" ESDB_ROLLOUT_TOKIO_SEED="$GITHUB_RUN_NUMBER"
          echo "PROPTEST_RNG_SEED=$PROPTEST_RNG_SEED ESDB_ROLLOUT_TOKIO_SEED=$ESDB_ROLLOUT_TOKIO_SEED"
          export ESDB_ROLLOUT_ALERT_SEEDS=500
          export ESDB_ROLLOUT_ALERT_SEED=$((100000000 + GITHUB_RUN_NUMBER * ESDB_ROLLOUT_ALERT_SEEDS))
          echo "ESDB_ROLLOUT_ALERT_SEED=$ESDB_ROLLOUT_ALERT_SEED ESDB_ROLLOUT_ALERT_SEEDS=$ESDB_ROLLOUT_ALERT_SEEDS"
          cargo most --locked --no-fail-fast --test world -- --include-ignored

  aws:
    name: The IAM policy and the Terraform modules
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          fetch-depth: 0 # The job's test upgrades the module of an earlier commit
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with:
          node-version: 26
          package-manager-cache: false
      - uses: hashicorp/setup-terraform@b9cd54a3c349d3f38e8881555d616ced269862dd # v3.1.2
        with:
          terraform_version: 1.15.5
          terraform_wrapper: false # The test sends signals to Terraform, and reads its exit codes
      - name: Build
        id: build
        run: cargo build --locked --package esdb-rollout
      - name: Test the IAM policy
        working-directory: tests/iam
        run: |
          npm ci --include dev --ignore-scripts --no-audit --no-fund
          npm test
          npm run lint
      - name: Test the Terraform modules
        if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: |
          python3 -m venv target/python
          target/python/bin/pip install --quiet -r tests/python/requirements.txt
          target/python/bin/python tests/terraform/run.py
      - name: Test the job's state machine
        if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: |
          python3 -m venv target/python
          target/python/bin/pip install --quiet -r tests/terraform/requirements.txt
          target/python/bin/python tests/terraform/job.py

  acceptance:
    name: The acceptance test, on the vendor's servers and the simulator
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - uses: hashicorp/setup-terraform@b9cd54a3c349d3f38e8881555d616ced269862dd # v3.1.2
        with:
          terraform_version: 1.15.5
          terraform_wrapper: false # The script reads Terraform's output and exit codes
      - name: Build
        id: build
        run: |
          cargo test --locked --test acceptance --no-run
          python3 -m venv target/python
          target/python/bin/pip install --quiet -r tests/python/requirements.txt
      - name: KurrentDB 26.0
        run: tests/acceptance/docker.sh 26.0
      - name: EventStoreDB 24.10
        if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: tests/acceptance/docker.sh 24.10
      - name: The simulator with TLS
        if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: tests/acceptance/simulated.sh --tls
      - name: The simulator with five voters
        if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: tests/acceptance/simulated.sh --voters 5
      - name: The script for AWS, against moto
        if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: target/python/bin/python tests/acceptance/test_aws_script.py

  dependencies:
    name: Advisories, licenses and sources of the dependencies
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - run: cargo install --locked cargo-deny --version 0.19.0
      - run: cargo deny --locked check

  macos:
    name: A rehearsal on macOS
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - run: cargo rehearse
