/**
 * Machines as an operator has them: each has a name that resolves, an address, a disk, a wall clock and the default
 * ports. It does not import vitest, because `npm run years` uses it too.
 */
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { isIPv6 } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { parseDocument } from 'yaml'
import { type CliProcess, type Finished, type RunOptions, spawnProgram } from '../modules/cli/run-cli.ts'
import { builtMain } from './build.ts'
import { Network, type OwnName } from './network.ts'
import { diesWithParent } from './node-process.ts'
import { until } from './wait.ts'

export const DAY_MS = 86_400_000
/** A command costs a process start, which would compete with the nodes if a wait repeated it without a pause. */
export const COMMAND_PAUSE_MS = 3_000
const LOG_CHARS_SHOWN = 6_000

export interface HostsOptions {
  /** By default alpha, beta and gamma. */
  names?: readonly string[]
  ipv6Only?: boolean
  /** By default a host's own name resolves to 127.0.1.1, as on Debian. */
  ownName?: OwnName
  /** Whether programs run under libfaketime, which `setClock` needs. */
  fakeClocks?: boolean
  /** The `main.js` of another build. */
  program?: string
}

export class Hosts {
  readonly all: readonly Host[]
  readonly network: Network
  /** Holds the hosts' home directories, and any file that must outlive a host, such as a backup. */
  readonly directory: string

  /** Returns why such hosts are unavailable on this machine, or null if they work. */
  static unavailableReason({ fakeClocks }: HostsOptions = {}): string | null {
    return Network.unavailableReason() ?? (fakeClocks && faketimeLibrary() === undefined ? 'needs libfaketime' : null)
  }

  static async open(options: HostsOptions = {}): Promise<Hosts> {
    return new Hosts(options.program ?? (await builtMain()), options)
  }

  private constructor(program: string, options: HostsOptions) {
    const { names = ['alpha', 'beta', 'gamma'], ipv6Only, ownName, fakeClocks = false } = options
    this.network = Network.open(names.length, ipv6Only ? 6 : 4)
    this.network.nameHosts(names, ownName)
    this.directory = mkdtempSync(join(tmpdir(), 'flockmq-homes-'))
    this.all = names.map((name, index) => new Host(this, name, index, program, fakeClocks))
  }

  named(name: string): Host {
    const host = this.all.find((each) => each.name === name)
    if (host === undefined) throw new Error(`There is no host "${name}"`)
    return host
  }

  setClocks(offsetMs: number): void {
    for (const host of this.all) host.setClock(offsetMs)
  }

  /** The end of each host's log. */
  get logs(): string {
    return this.all
      .map(({ name, allOutput }) => `--- Log of ${name} ---\n${allOutput.slice(-LOG_CHARS_SHOWN)}`)
      .join('\n')
  }

  async end(): Promise<void> {
    await Promise.all(this.all.map((host) => host.powerOff()))
    this.network.end()
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 3 })
  }
}

export class Host {
  readonly name: string
  /** The host's index in the `Network`. */
  readonly index: number
  readonly home: string
  /** Where `flockmq.yml` and `data` are, and where commands run: `home`, or after `join` the folder that it unpacks. */
  directory: string
  /** The `main.js` and the environment variables of the next start or command. */
  program: string
  readonly env: Record<string, string> = {}
  readonly #network: Network
  readonly #clockFile: string | null
  readonly #nodes: CliProcess[] = []
  readonly #running = new Set<CliProcess>()

  constructor(hosts: Hosts, name: string, index: number, program: string, hasFakeClock: boolean) {
    this.name = name
    this.index = index
    this.home = join(hosts.directory, name)
    this.directory = this.home
    this.program = program
    this.#network = hosts.network
    this.#clockFile = hasFakeClock ? `${this.home}.clock` : null
    mkdirSync(this.home, { mode: 0o700 })
    if (hasFakeClock) this.setClock(0)
  }

  get address(): string {
    return this.#network.address(this.index)
  }

  /** The test's own process reaches this URL too, but it has the real clock and cannot resolve the hosts' names. */
  get mqttUrl(): string {
    return `mqtts://${this.#urlHost}:8883`
  }

  get api(): string {
    return `https://${this.#urlHost}:8091`
  }

  /** The process of the latest start, which may have exited. */
  get node(): CliProcess | undefined {
    return this.#nodes.at(-1)
  }

  get up(): boolean {
    return this.node?.exitReport === null
  }

  /** The output of the latest start. */
  get output(): string {
    return this.node === undefined ? '' : this.node.stdout + this.node.stderr
  }

  get allOutput(): string {
    return this.#nodes.map(({ stdout, stderr }) => stdout + stderr).join('')
  }

  path(file: string): string {
    return resolve(this.directory, file)
  }

  read(file: string): string {
    return readFileSync(this.path(file), 'utf8')
  }

  write(file: string, text: string): void {
    writeFileSync(this.path(file), text, { mode: 0o600 })
  }

  /** Returns what `flockmq.yml` has under a key such as `cluster.seeds`. */
  setting(key: string): unknown {
    return key.split('.').reduce((map, part) => map?.[part], parseDocument(this.read('flockmq.yml')).toJS())
  }

  /** Sets a key such as `cluster.seeds` in `flockmq.yml`, or removes it if `value` is undefined. It does not reload. */
  configure(key: string, value: unknown): void {
    const document = parseDocument(this.read('flockmq.yml'))
    if (value === undefined) document.deleteIn(key.split('.'))
    else document.setIn(key.split('.'), value)
    this.write('flockmq.yml', String(document))
  }

  /** Runs a `flockmq` command, with `FLOCKMQ_CONFIG` set as in the tutorial. */
  run(...args: string[]): Promise<Finished> {
    return this.spawn([this.program, ...args]).finished
  }

  /** Runs a `flockmq` command and returns its standard output. Throws unless it exits with 0. */
  async ok(...args: string[]): Promise<string> {
    const { code, stdout, stderr } = await this.run(...args)
    if (code !== 0) throw new Error(`${this.name}: flockmq ${args.join(' ')} exited with ${code}: ${stdout}${stderr}`)
    return stdout
  }

  /** Spawns Node.js with the host's network, names and clock. */
  spawn(args: readonly string[], options: Pick<RunOptions, 'input' | 'env'> = {}): CliProcess {
    const config = this.path('flockmq.yml')
    const started = spawnProgram(args, {
      ...options,
      cwd: this.directory,
      env: { ...(existsSync(config) && { FLOCKMQ_CONFIG: config }), ...this.env, ...options.env },
      prefix: [...diesWithParent(), ...this.#network.prefix(this.index), ...fakeClockPrefix(this.#clockFile)],
    })
    this.#running.add(started)
    void started.finished.then(() => this.#running.delete(started))
    return started
  }

  /** Runs `flockmq start` with `args`, and waits until the node listens. It may not be ready yet. */
  async boot(...args: string[]): Promise<void> {
    if (this.up) throw new Error(`${this.name} is already running`)
    this.#network.plug(this.index, true)
    this.#nodes.push(this.spawn([this.program, 'start', ...args]))
    await this.logged(/^(ready|started) .*\n/m)
  }

  /** Runs `invite` with `args` on `inviter`, copies the invitation to this host, and boots with `--join`. */
  async join(inviter: Host, ...args: string[]): Promise<void> {
    const file = `${this.name}.invite`
    await inviter.ok('invite', this.name, ...args)
    copyFileSync(inviter.path(file), join(this.home, file))
    rmSync(inviter.path(file))
    this.directory = this.home
    await this.boot('--join', file)
    this.directory = join(this.home, `flockmq-${this.name}`)
  }

  /** Waits until the output of the latest start matches. Fails if the node exits first. */
  logged(pattern: RegExp): Promise<RegExpExecArray> {
    return until(
      () => `${this.name} logs ${pattern}:\n${this.output}`,
      () => pattern.exec(this.output) ?? this.#assertUp(),
    )
  }

  /** Waits until the output of `flockmq status` matches, and returns it. Fails if the node exits first. */
  status(pattern: RegExp): Promise<string> {
    let text = ''
    let nextMs = 0
    return until(
      () => `the status of ${this.name} matches ${pattern}:\n${text}`,
      async () => {
        this.#assertUp()
        if (performance.now() < nextMs) return false
        const { stdout, stderr } = await this.run('status')
        nextMs = performance.now() + COMMAND_PAUSE_MS
        text = stdout + stderr
        return pattern.test(text) && text
      },
    )
  }

  async ready(): Promise<void> {
    await this.status(/^ready/m)
  }

  /** Stops the node with SIGTERM. The host stays on the network. */
  async stop(): Promise<void> {
    this.node?.kill('SIGTERM')
    await until(`${this.name} has stopped`, () => !this.up)
  }

  /** Takes the host off the network until its next boot, and kills its programs. Unsynced writes survive. */
  async powerOff(): Promise<void> {
    this.#network.plug(this.index, false)
    for (const each of this.#running) each.kill('SIGKILL')
    await Promise.all([...this.#running].map(({ finished }) => finished))
  }

  /** Powers the host off, and deletes its data directory or all of its files. */
  async wipe(what: 'data' | 'everything' = 'data'): Promise<void> {
    await this.powerOff()
    rmSync(what === 'data' ? this.path('data') : this.home, { recursive: true, force: true })
    if (what === 'data') return
    mkdirSync(this.home, { mode: 0o700 })
    this.directory = this.home
  }

  /** Gives the host a new address, to which its name then resolves. */
  renumber(): void {
    this.#network.renumber(this.index)
  }

  /** Sets how far the wall clock is ahead, for OpenSSL too. Running programs follow within two seconds. */
  setClock(offsetMs: number): void {
    if (this.#clockFile === null) throw new Error('setClock needs the option fakeClocks')
    writeFileSync(`${this.#clockFile}.new`, `${offsetMs < 0 ? '' : '+'}${Math.round(offsetMs / 1_000)}\n`)
    renameSync(`${this.#clockFile}.new`, this.#clockFile)
  }

  get #urlHost(): string {
    return isIPv6(this.address) ? `[${this.address}]` : this.address
  }

  #assertUp(): null {
    if (!this.up) throw new Error(`${this.name} ${this.node?.exitReport ?? 'was never booted'}`)
    return null
  }
}

/** Opens hosts for `work`, and removes them afterwards. If `work` fails, it prints their logs. */
export async function usingHosts<Result>(
  work: (hosts: Hosts) => Promise<Result>,
  options?: HostsOptions,
): Promise<Result> {
  const hosts = await Hosts.open(options)
  try {
    return await work(hosts)
  } catch (error) {
    process.stderr.write(`${hosts.logs}\n`)
    throw error
  } finally {
    await hosts.end()
  }
}

export interface TutorialCluster {
  readonly nodes: readonly [Host, Host, Host]
  /** The password of the MQTT user `admin`. */
  readonly password: string
  readonly token: string
  /** The text of `tls-ca.pem`. */
  readonly ca: string
}

/**
 * Builds the tutorial's cluster on the first three hosts, and waits until it tolerates a failure.
 * @param prepare runs between `init --tls` and the first start, so the invitations carry its edits
 */
export async function tutorialCluster(hosts: Hosts, prepare?: (first: Host) => unknown): Promise<TutorialCluster> {
  const [first, second, third] = hosts.all as [Host, Host, Host]
  const password = /password +(\S+) +\(shown only now/.exec(await first.ok('init', '--tls'))![1]!
  await prepare?.(first)
  await first.boot()
  await first.ready()
  for (const host of [second, third]) await host.join(first)
  await first.status(/tolerates +1/)
  for (const host of [second, third]) await host.ready()
  return {
    nodes: [first, second, third],
    password,
    token: first.read('api-token').trim(),
    ca: first.read('tls-ca.pem'),
  }
}

function faketimeLibrary(): string | undefined {
  return readdirSync('/usr/lib')
    .map((folder) => `/usr/lib/${folder}/faketime/libfaketimeMT.so.1`)
    .find((path) => existsSync(path))
}

/**
 * Returns a prefix that shifts only the wall clock, by the offset in `file`. A killed process leaves libfaketime's
 * shared memory behind, so it gets its own /dev/shm.
 */
function fakeClockPrefix(file: string | null): string[] {
  if (file === null) return []
  return [
    ...['unshare', '--mount', '--propagation', 'private'],
    ...['sh', '-c', 'mount -t tmpfs tmpfs /dev/shm && exec env "$@"', 'sh'],
    `LD_PRELOAD=${faketimeLibrary()}`,
    `FAKETIME_TIMESTAMP_FILE=${file}`,
    'FAKETIME_CACHE_DURATION=1',
    'FAKETIME_DONT_FAKE_MONOTONIC=1',
    'FAKETIME_FORCE_MONOTONIC_FIX=0',
    'NO_FAKE_STAT=1',
  ]
}
