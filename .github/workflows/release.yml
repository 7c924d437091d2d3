name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  versions:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .ci/release --check "$GITHUB_REF_NAME"

  test:
    needs: versions
    uses: ./.github/workflows/ci.yml

  build:
    needs: versions
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: azure/setup-helm@v5
      - name: Install buildah, and the emulator that builds the arm64 image
        run: sudo apt-get update && sudo apt-get install -y buildah qemu-user-static
      - run: .ci/release "$GITHUB_REF_NAME" release
      - name: Check that Docker loads and runs both images
        run: |
          version="${GITHUB_REF_NAME#v}"
          for arch in amd64 arm64; do
            docker load --input "release/flockmq-image-$version-$arch.tar.gz"
            docker run --rm --pull never --platform "linux/$arch" "flockmq:$version" --version | grep -F "$version"
          done
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: release
          if-no-files-found: error

  # Only this job may write to the repository, and it runs no code of the project or its dependencies.
  draft:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes flockmq-* SHA256SUMS

  # Only this job may write packages. It too runs no code of the project, and pushes the images that `build` has checked.
  image:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - name: Push one image for both processors
        env:
          REGISTRY: ${{ vars.IMAGE_REGISTRY }}
          TOKEN: ${{ github.token }}
        run: |
          : "${REGISTRY:?set the repository variable IMAGE_REGISTRY to the host of the GitHub container registry}"
          version="${GITHUB_REF_NAME#v}"
          image="$REGISTRY/${GITHUB_REPOSITORY,,}:$version"
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for arch in amd64 arm64; do
            docker load --input "flockmq-image-$version-$arch.tar.gz"
            docker tag "flockmq:$version" "$image-$arch"
            docker push "$image-$arch"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
