# On a tag vX.Y.Z, publishes static Linux binaries (x86_64, aarch64) with checksums and provenance, and a multi-arch image.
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

jobs:
  build:
    name: Build for ${{ matrix.arch }}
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
        run: docker build --tag "${IMAGE,,}:${VERSION#v}-$ARCH" .
      - name: Build the archive with the image's binary
        run: |
          container=$(docker create "${IMAGE,,}:${VERSION#v}-$ARCH")
          docker cp "$container:/usr/local/bin/esdb-rollout" .
          docker rm "$container"
          ./esdb-rollout --version | grep -qxF "esdb-rollout ${VERSION#v}"
          file esdb-rollout | tee /dev/stderr | grep -qE 'static(ally|-pie) linked'
          packaging/archive esdb-rollout "esdb-rollout-$VERSION-$ARCH-unknown-linux-musl"
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: ${{ matrix.arch }}
          path: "*.tar.gz"
          if-no-files-found: error
      - name: Push the image
        env:
          TOKEN: ${{ github.token }}
          ACTOR: ${{ github.actor }}
        run: |
          docker login ghcr.io --username "$ACTOR" --password-stdin <<<"$TOKEN"
          docker push "${IMAGE,,}:${VERSION#v}-$ARCH"
          docker logout ghcr.io

  publish:
    name: Publish
    needs: build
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
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          merge-multiple: true
      - name: Checksums
        run: sha256sum -- *.tar.gz | tee SHA256SUMS && sha256sum --check SHA256SUMS
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-checksums: SHA256SUMS
      - name: Create the multi-arch image
        run: |
          docker login ghcr.io --username "$ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker buildx imagetools create --tag "${IMAGE,,}:${VERSION#v}" "${IMAGE,,}:${VERSION#v}-x86_64" "${IMAGE,,}:${VERSION#v}-aarch64"
          docker logout ghcr.io
      - name: Release
        run: gh release create "$VERSION" --verify-tag --generate-notes -- *.tar.gz SHA256SUMS
