import { execFile, execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { expect } from 'vitest'

/** The timeout of one command. The slowest, a global install from git, needs up to two minutes of CPU time. */
const COMMAND_MS_MAX = 600_000
/** The timeout of a test or a hook, each of which runs at most two slow installations. */
export const INSTALL_MS_MAX = 2 * COMMAND_MS_MAX
const VERSION: string = JSON.parse(readFileSync('package.json', 'utf8')).version

/**
 * The working tree as a tarball and as a git repository, in a temporary directory with a private npm prefix and cache.
 * The source is a copy, because packing rebuilds build/, which other tests are using.
 */
export class PackedRelease {
  readonly scratch = mkdtempSync(join(tmpdir(), 'flockmq-install-'))
  readonly #source = join(this.scratch, 'source')
  readonly repository = `git+file://${this.#source}`
  readonly tarball = join(this.scratch, `flockmq-${VERSION}.tgz`)

  /** Creates the tarball, and the repository if it is wanted. */
  async pack({ withRepository = false } = {}): Promise<void> {
    // The private cache shares the downloaded packages, but keeps what npx installs out of the user's cache.
    const downloads = join(execFileSync('npm', ['config', 'get', 'cache'], { encoding: 'utf8' }).trim(), '_cacache')
    const cache = this.directory('cache')
    if (existsSync(downloads)) symlinkSync(downloads, join(cache, '_cacache'))

    const source = this.#source
    const skipped = ['.git', 'node_modules', 'build', 'data', 'test']
    for (const name of readdirSync('.')) {
      if (!skipped.includes(name)) cpSync(name, join(source, name), { recursive: true })
    }
    if (withRepository) await this.#commit()
    symlinkSync(resolve('node_modules'), join(source, 'node_modules'))
    await this.run(source, 'npm', 'pack', `--pack-destination=${this.scratch}`)
  }

  async #commit(): Promise<void> {
    const source = this.#source
    const identity = ['-c', 'user.name=test', '-c', 'user.email=test@example.org', '-c', 'commit.gpgsign=false']
    await this.run(source, 'git', 'init', '--quiet')
    await this.run(source, 'git', 'add', '--all')
    await this.run(source, 'git', ...identity, 'commit', '--quiet', '--message=Copy')
    // Without a pack file, every clone would compress all files again.
    await this.run(source, 'git', 'repack', '--quiet', '-d')
  }

  /** Runs a command without the variables that `npm test` sets, and returns its output. npm must warn about no other engine. */
  async run(cwd: string, command: string, ...args: string[]): Promise<string> {
    const inherited = Object.entries(process.env).filter(([name]) => {
      return !/^(VITEST|GIT_|npm_(?!config_(registry|userconfig)$))/.test(name)
    })
    const env = {
      ...Object.fromEntries(inherited),
      NO_COLOR: '1',
      npm_config_prefix: join(this.scratch, 'default-prefix'),
      npm_config_cache: join(this.scratch, 'cache'),
      npm_config_prefer_offline: 'true',
      npm_config_audit: 'false',
      npm_config_fund: 'false',
      npm_config_update_notifier: 'false',
    }
    const options = { cwd, env, timeout: COMMAND_MS_MAX }
    const { stdout, stderr } = await promisify(execFile)(command, args, options).catch((error) => {
      const timedOut = error.killed ? `Stopped after ${COMMAND_MS_MAX} ms. ` : ''
      throw new Error(`${timedOut}${error.message}\n${error.stdout}`)
    })
    expect(stderr).not.toMatch(/EBADENGINE|deprecated/)
    return stdout
  }

  /** Creates a directory inside the temporary one, and returns its path. */
  directory(name: string): string {
    const path = join(this.scratch, name)
    mkdirSync(path)
    return path
  }

  remove(): void {
    rmSync(this.scratch, { recursive: true, force: true })
  }
}
