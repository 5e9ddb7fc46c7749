# On a tag vX.Y.Z, publishes archives for Linux and macOS, Debian packages and a multi-arch image, each for x86_64 and aarch64.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions: {}

concurrency:
  group: release-${{ github.ref }}

env:
  # An image name must be in lower case, so the steps use ${IMAGE,,}.
  IMAGE: ghcr.io/${{ github.repository }}
  ESDB_ROLLOUT_COMMIT: ${{ github.sha }}

jobs:
  linux:
    name: Build for Linux on ${{ matrix.arch }}
    strategy:
      matrix:
        include:
          - arch: x86_64
            runner: ubuntu-24.04
          - arch: aarch64
            runner: ubuntu-24.04-arm
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write # to push the image
    env:
      ARCH: ${{ matrix.arch }}
      VERSION: ${{ github.ref_name }}
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - name: Check that the tag matches Cargo.toml
        run: grep -qxF "version = \"${VERSION#v}\"" Cargo.toml
      - name: Build the image
        run: docker build --build-arg PROFILE=dist --build-arg ESDB_ROLLOUT_COMMIT --tag "${IMAGE,,}:${VERSION#v}-$ARCH" .
      - name: Rehearse with the image's binary
        run: |
          container=$(docker create "${IMAGE,,}:${VERSION#v}-$ARCH")
          docker cp "$container:/usr/local/bin/esdb-rollout" .
          docker rm "$container"
          ./esdb-rollout --version | grep -qxF "esdb-rollout ${VERSION#v} (${ESDB_ROLLOUT_COMMIT:0:8})"
          file esdb-rollout | tee /dev/stderr | grep -qE 'static(ally|-pie) linked'
          ./esdb-rollout rehearse
      - name: Build the archive and the Debian package
        run: |
          packaging/archive esdb-rollout "esdb-rollout-$VERSION-$ARCH-unknown-linux-musl"
          package=$(packaging/debian/build esdb-rollout)
          sudo packaging/debian/check "$package"
          mv "$package" .
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: linux-${{ matrix.arch }}
          path: |
            *.tar.gz
            *.deb
          if-no-files-found: error
      - name: Push the image
        env:
          TOKEN: ${{ github.token }}
          ACTOR: ${{ github.actor }}
        run: |
          docker login ghcr.io --username "$ACTOR" --password-stdin <<<"$TOKEN"
          docker push "${IMAGE,,}:${VERSION#v}-$ARCH"
          docker logout ghcr.io

  macos:
    name: Build for macOS on ${{ matrix.arch }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - arch: x86_64
            runner: macos-15-intel
          - arch: aarch64
            runner: macos-15
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    permissions:
      contents: read
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - run: cargo build --locked --profile dist --package esdb-rollout
      - run: target/dist/esdb-rollout rehearse
      - run: mv target/dist/esdb-rollout "$ARCH-apple-darwin"
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: macos-${{ matrix.arch }}
          path: "*-apple-darwin"
          if-no-files-found: error

  publish:
    name: Publish
    needs: [linux, macos]
    # A failed macOS build only leaves out its archive.
    if: ${{ !cancelled() && needs.linux.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write # to create the release
      packages: write # to push the multi-arch tag
      id-token: write # to sign the build provenance
      attestations: write # to store the attestations
    env:
      VERSION: ${{ github.ref_name }}
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      ACTOR: ${{ github.actor }}
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          merge-multiple: true
      # packaging/archive needs GNU's tools.
      - name: Pack the macOS binaries
        run: |
          shopt -s nullglob
          for target in *-apple-darwin; do
            packaging/archive "$target" "esdb-rollout-$VERSION-$target"
          done
      - name: Checksums
        run: sha256sum -- *.tar.gz *.deb | tee SHA256SUMS && sha256sum --check SHA256SUMS
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        # A private repository can attest only with GitHub Enterprise Cloud.
        if: ${{ !github.event.repository.private }}
        with:
          subject-checksums: SHA256SUMS
      - name: Create the multi-arch image
        run: |
          docker login ghcr.io --username "$ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker buildx imagetools create --tag "${IMAGE,,}:${VERSION#v}" "${IMAGE,,}:${VERSION#v}-x86_64" "${IMAGE,,}:${VERSION#v}-aarch64"
          docker logout ghcr.io
      - name: Release
        run: gh release create "$VERSION" --verify-tag --generate-notes -- *.tar.gz *.deb SHA256SUMS
