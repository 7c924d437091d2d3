/** Runs `.ci/release` in a tagged copy of the working tree, and lints the workflows that call it. */
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeEach, describe, expect, test } from 'vitest'
import { parse } from 'yaml'
import { type Finished, spawnCommand } from '../modules/cli/run-cli.ts'
import { INSTALL_MS_MAX } from './packed-release.ts'
import { skipsWithout } from './programs.ts'

const VERSION: string = JSON.parse(readFileSync('package.json', 'utf8')).version
const TAG = `v${VERSION}`
const VERSIONED = ['package.json', 'package-lock.json', 'deploy/helm', 'deploy/kubernetes']

let repository: string
const path = (name: string): string => join(repository, name)
const output = (command: string, ...args: string[]): string =>
  execFileSync(command, args, { cwd: repository, env: { PATH: process.env.PATH }, encoding: 'utf8' })

function copy(names: readonly string[]): void {
  for (const name of names) cpSync(name, path(name), { recursive: true })
}

function commitAs(tag: string): void {
  output('git', 'add', '--all')
  output('git', '-c', 'user.name=test', '-c', 'user.email=test@example.org', 'commit', '--quiet', '--message=Release')
  output('git', 'tag', '--force', tag)
}

function release(args: readonly string[], env: Record<string, string> = {}): Promise<Finished> {
  return spawnCommand([path('.ci/release'), ...args], { cwd: repository, env }).finished
}

function expectFiles({ code, stderr }: Finished, names: string[]): void {
  expect(code, stderr).toBe(0)
  expect(readdirSync(path('out')).sort()).toEqual(['SHA256SUMS', ...names])
  expect(output('sh', '-c', 'cd out && sha256sum --check SHA256SUMS')).toBe(
    names.map((name) => `${name}: OK\n`).join(''),
  )
}

describe.skipIf(process.platform !== 'linux')('.ci/release', () => {
  beforeEach(() => {
    repository = mkdtempSync(join(tmpdir(), 'flockmq-release-'))
    output('git', 'init', '--quiet', '--initial-branch=main')
    copy(['.ci', ...VERSIONED])
    commitAs(TAG)
    return () => rmSync(repository, { recursive: true, force: true })
  })

  test('accepts the tag of this version, and names every version that differs from another', async () => {
    expect(await release(['--check', TAG])).toMatchObject({ code: 0, stderr: '' })
    output('git', 'tag', 'v99.0.0')
    const { code, stderr } = await release(['v99.0.0', 'out', 'chart'])
    expect(code).toBe(2)
    const chart = ['version', 'appVersion'].map((key) => `${key} of deploy/helm/flockmq/Chart.yaml`)
    for (const place of ['package.json', 'package-lock.json', ...chart, 'deploy/kubernetes/tls/flockmq.yml']) {
      expect(stderr).toContain(`  ${place}: ${VERSION}\n`)
    }
    expect(existsSync(path('out'))).toBe(false)
  })

  test('refuses one wrong version in the tag, even if the working tree has corrected it', async () => {
    output('sed', '-i', 's/^appVersion:.*/appVersion: 0.0.1/', 'deploy/helm/flockmq/Chart.yaml')
    commitAs(TAG)
    copy(VERSIONED)
    const { code, stderr } = await release(['--check', TAG])
    expect(code).toBe(2)
    expect(stderr.match(/^ {2}.*/gm)).toEqual(['  appVersion of deploy/helm/flockmq/Chart.yaml: 0.0.1'])
  })

  test('refuses bad arguments', async () => {
    for (const [args, cause] of [
      [[TAG], 'usage:'],
      [['--check', VERSION], 'must look like v1.2.3'],
      [['--check', 'v99.0.0'], 'does not exist'],
      [[TAG, 'deploy', 'chart'], 'already exists'],
      [[TAG, 'out', 'image'], 'unknown part "image"'],
    ] as const) {
      expect(await release(args)).toMatchObject({ code: 2, stderr: expect.stringContaining(cause) })
    }
  })

  test('makes the package and the chart, without untracked files', { tags: 'long', timeout: INSTALL_MS_MAX }, async ({
    skip,
  }) => {
    skip(skipsWithout('helm'))
    copy(readdirSync('.').filter((name) => !['.git', 'node_modules', 'build', 'data', 'test'].includes(name)))
    commitAs(TAG)
    writeFileSync(path('deploy/untracked-secret'), 'secret')
    const [tarball, chart] = [`flockmq-${VERSION}.tgz`, `flockmq-chart-${VERSION}.tgz`]
    expectFiles(await release([TAG, 'out', 'package', 'chart'], { npm_config_prefer_offline: 'true' }), [
      tarball,
      chart,
    ])

    const listing = output('tar', '-tvf', `out/${tarball}`)
    expect(listing).toMatch(/^-rwxr-xr-x .* package\/build\/main\.js$/m)
    expect(listing).toMatch(/^-rwxr-xr-x .* package\/deploy\/certbot\/deploy-hook$/m)
    expect(listing).toContain('package/build/types/index.d.ts')
    expect(listing).not.toContain('untracked-secret')
    expect(output('helm', 'show', 'chart', `out/${chart}`)).toContain(`appVersion: ${VERSION}\n`)
  })

  // The real Dockerfile needs a base image and an emulator in the kernel. This one runs no program, so it needs neither.
  test('makes an image archive for each architecture, or nothing if a build fails', { tags: 'long' }, async ({
    skip,
  }) => {
    skip(skipsWithout('buildah', 'helm'))
    copy(['deploy/docker/Dockerfile'])
    const dockerfile = ['ARG NODE_IMAGE', 'FROM $NODE_IMAGE', 'COPY LICENSE /', 'HEALTHCHECK CMD ["probe"]']
    writeFileSync(path('deploy/docker/Dockerfile'), dockerfile.join('\n'))
    commitAs(TAG)
    const storage = path('.git/storage')
    writeFileSync(
      `${storage}.conf`,
      `[storage]\ndriver = "vfs"\ngraphroot = "${storage}"\nrunroot = "${storage}-run"\n`,
    )
    const env = { CONTAINERS_STORAGE_CONF: `${storage}.conf`, BUILDAH_ISOLATION: 'chroot', NODE_IMAGE: 'scratch' }

    const failed = await release([TAG, 'out', 'chart', 'image-amd64'], env)
    expect(failed.stderr).toContain('LICENSE')
    expect(failed.code).toBeGreaterThan(0)
    expect(existsSync(path('out'))).toBe(false)

    copy(['LICENSE'])
    commitAs(TAG)
    const architectures = ['amd64', 'arm64']
    const archives = architectures.map((name) => `flockmq-image-${VERSION}-${name}.tar.gz`)
    expectFiles(await release([TAG, 'out', 'image-amd64', 'image-arm64'], env), archives)
    for (const [i, architecture] of architectures.entries()) {
      const member = (name: string) => JSON.parse(output('tar', '-xOf', `out/${archives[i]}`, name))
      const [{ Config, RepoTags }] = member('manifest.json')
      expect(RepoTags).toEqual([expect.stringMatching(`(^|/library/)flockmq:${VERSION}$`)])
      const Labels = { 'org.opencontainers.image.revision': output('git', 'rev-parse', TAG).trim() }
      expect(member(Config)).toMatchObject({
        architecture,
        config: { Labels, Healthcheck: { Test: ['CMD', 'probe'] } },
      })
    }
  })
})

test('the workflow pushes both images under one tag, and only to a configured registry', async () => {
  const { run } = parse(readFileSync('.github/workflows/release.yml', 'utf8')).jobs.image.steps.at(-1)
  const github = { GITHUB_REF_NAME: 'v1.2.3', GITHUB_REPOSITORY: 'Acme/FlockMQ', GITHUB_ACTOR: 'ann', TOKEN: 'secret' }
  const push = (REGISTRY: string) =>
    spawnCommand(['bash', '-ec', `docker() { echo "$*"; }\n${run}`], { env: { ...github, REGISTRY } }).finished
  const image = 'localhost/acme/flockmq:1.2.3'
  expect((await push('localhost')).stdout.trim().split('\n')).toEqual([
    'login localhost --username ann --password-stdin',
    ...['amd64', 'arm64'].flatMap((arch) => [
      `load --input flockmq-image-1.2.3-${arch}.tar.gz`,
      `tag flockmq:1.2.3 ${image}-${arch}`,
      `push ${image}-${arch}`,
    ]),
    `buildx imagetools create --tag ${image} ${image}-amd64 ${image}-arm64`,
  ])
  const refused = await push('')
  expect(refused).toMatchObject({ stdout: '', stderr: expect.stringContaining('IMAGE_REGISTRY') })
  expect(refused.code).not.toBe(0)
})

test('actionlint accepts every workflow, and shellcheck the shell scripts', { tags: 'long' }, async ({ skip }) => {
  skip(skipsWithout('actionlint', 'shellcheck'))
  const filesIn = (directory: string) => readdirSync(directory).map((name) => join(directory, name))
  for (const command of [
    ['actionlint', ...filesIn('.github/workflows')],
    ['shellcheck', '.ci/release', 'deploy/certbot/deploy-hook'],
    ['shellcheck', '--shell=sh', 'deploy/package/launcher.sh'],
  ]) {
    expect(await spawnCommand(command).finished).toEqual({ code: 0, stdout: '', stderr: '' })
  }
})
