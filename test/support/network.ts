import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

const BRIDGE = 'fmqb'
const SPACE = 'fmqn'
/** The number of /24 subnets in 10.64.0.0/10. */
const SUBNETS = 2 ** 14
/** The distance between the subnets that one process tries. It is odd, so the tries do not repeat. */
const SUBNET_STRIDE = 4_099
const SUBNET_TRIES_MAX = 64
const FORWARDER_SOURCE = resolve('test/support/slow-network.c')
/** Sets the host name `$1` and the hosts file `$2`, then runs the remaining arguments in the same process. */
const ENTER_HOST = 'hostname "$1" && mount --bind "$2" /etc/hosts && shift 2 && exec "$@"'

/** What a host's own name resolves to on that host. */
export type OwnName = 'loopback' | 'address'

/**
 * Network namespaces on a local bridge, each with one address that this process can also reach. A cut silently drops
 * one direction, by sending to an unused MAC address. Delayed paths are routed through a helper process.
 */
export class Network {
  readonly #run = createBridge()
  readonly #count: number
  readonly #family: 4 | 6
  /** The last part of each namespace's address. */
  readonly #numbers: number[]
  readonly #containers = new Map<number, string>()
  #forwarder: ChildProcess | null = null
  #hosts: { readonly directory: string; readonly names: readonly string[]; readonly ownName: OwnName } | null = null

  /** Returns why namespaces are unavailable on this machine, or null if they work. */
  static unavailableReason(): string | null {
    if (process.platform !== 'linux' || process.getuid?.() !== 0) return 'needs root on Linux'
    try {
      Network.open(1).end()
      return null
    } catch (error) {
      return (error as Error).message
    }
  }

  /** With `family` 6, only loopback has IPv4. Containers, iptables, delays and further addresses need `family` 4. */
  static open(count: number, family: 4 | 6 = 4): Network {
    const network = new Network(count, family)
    try {
      network.#open()
      return network
    } catch (error) {
      network.end()
      throw error
    }
  }

  private constructor(count: number, family: 4 | 6) {
    this.#count = count
    this.#family = family
    this.#numbers = Array.from({ length: count }, (_, index) => index + 1)
  }

  /** Returns the command prefix that runs a program in the namespace. */
  prefix(index: number): string[] {
    const enter = ['ip', 'netns', 'exec', this.#containers.get(index) ?? this.#space(index)]
    const name = this.#hosts?.names[index]
    if (name === undefined) return enter
    const isolate = ['unshare', '--uts', '--mount', '--propagation', 'private']
    return [...enter, ...isolate, 'sh', '-c', ENTER_HOST, 'sh', name, join(this.#hosts!.directory, name)]
  }

  /**
   * Gives the programs that `prefix` starts from now on a host name, and an /etc/hosts that lists all the names. As on
   * Debian, a host's own name resolves to 127.0.1.1, unless `ownName` is 'address'.
   */
  nameHosts(names: readonly string[], ownName: OwnName = 'loopback'): void {
    const directory = this.#hosts?.directory ?? mkdtempSync(join(tmpdir(), 'flockmq-hosts-'))
    this.#hosts = { directory, names, ownName }
    for (const own of names) {
      const lines = names.map(
        (name, index) => `${name === own && ownName === 'loopback' ? '127.0.1.1' : this.address(index)} ${name}\n`,
      )
      writeFileSync(join(directory, own), `127.0.0.1 localhost\n${lines.join('')}`)
    }
  }

  /** Gives every host the same first address, at which no other host reaches it, like Vagrant's NAT interface. */
  shareFirstAddress(address: string): void {
    for (let index = 0; index < this.#count; index++)
      ip('-n', this.#space(index), 'addr', 'add', `${address}/32`, 'dev', 'lo')
  }

  /**
   * Makes `prefix` start programs at 172.17.0.2, behind the host's NAT, as Docker's bridge network does.
   * @param ports the container's port for each published port of the host, for TCP and UDP
   */
  addContainer(index: number, ports: Readonly<Record<number, number>>): void {
    const host = this.#space(index)
    const container = `${host}c`
    this.#containers.set(index, container)
    ip('netns', 'add', container)
    ip('-n', host, 'link', 'add', 'docker0', 'type', 'veth', 'peer', 'name', 'eth0', 'netns', container)
    ip('-n', host, 'addr', 'add', '172.17.0.1/16', 'dev', 'docker0')
    ip('-n', host, 'link', 'set', 'docker0', 'up')
    ip('-n', container, 'addr', 'add', '172.17.0.2/16', 'dev', 'eth0')
    for (const device of ['lo', 'eth0']) ip('-n', container, 'link', 'set', device, 'up')
    ip('-n', container, 'route', 'add', 'default', 'via', '172.17.0.1')
    ip('netns', 'exec', host, 'sysctl', '-qw', 'net.ipv4.ip_forward=1')
    this.iptables(index, '-t nat -A POSTROUTING -s 172.17.0.2 -j MASQUERADE')
    for (const [outside, inside] of Object.entries(ports)) {
      for (const protocol of ['tcp', 'udp']) {
        const match = `-d ${this.address(index)} -p ${protocol} --dport ${outside}`
        this.iptables(index, `-t nat -A PREROUTING ${match} -j DNAT --to 172.17.0.2:${inside}`)
      }
    }
  }

  /** Runs iptables inside the namespace. `rule` holds its arguments, separated by spaces. */
  iptables(index: number, rule: string): void {
    ip('netns', 'exec', this.#space(index), 'iptables', '-w', ...rule.split(' '))
  }

  /** Closes a port to the other hosts. DROP is silent, and REJECT looks like a port without a listener. */
  block(index: number, protocol: 'tcp' | 'udp', port: number, action: 'DROP' | 'REJECT' = 'DROP'): void {
    this.iptables(index, `-A INPUT -i eth0 -p ${protocol} --dport ${port} -j ${action}`)
  }

  /** Silently drops the IP packets from `from` to `to` that exceed `maxBytes`, as an MTU black hole does. */
  dropLargePackets(from: number, to: number, maxBytes: number): void {
    this.iptables(to, `-A INPUT -s ${this.address(from)} -m length --length ${maxBytes + 1}:65535 -j DROP`)
  }

  /** Removes the rules of `block` and `dropLargePackets` for the packets that the namespace receives. */
  unblock(index: number): void {
    this.iptables(index, '-F INPUT')
  }

  address(index: number): string {
    return this.#addressOf(this.#numbers[index]!)
  }

  /** Gives the namespace an address that none has had. Running programs see it in their /etc/hosts too. */
  renumber(index: number): void {
    const number = Math.max(...this.#numbers) + 1
    if (number >= 253) throw new Error('The subnet has no unused address left')
    ip('-n', this.#space(index), 'addr', 'flush', 'dev', 'eth0', 'scope', 'global')
    this.#numbers[index] = number
    ip('-n', this.#space(index), ...this.#addAddress(this.address(index), 'eth0'))
    if (this.#hosts !== null) this.nameHosts(this.#hosts.names, this.#hosts.ownName)
  }

  /** Connects the namespace to the bridge, or disconnects it, so that it neither responds nor resets connections. */
  plug(index: number, isPlugged: boolean): void {
    ip('link', 'set', this.#near(index), ...(isPlugged ? ['master', this.#bridge] : ['nomaster']))
  }

  /** The address at which the namespaces reach this process. */
  get outsideAddress(): string {
    return this.#addressOf(254)
  }

  /** Moves a further address to the namespace, as the failover of a virtual IP address does. Returns that address. */
  moveVirtualAddress(index: number): string {
    const address = `${this.#subnet}.253`
    for (let other = 0; other < this.#count; other++)
      spawnSync('ip', ['-n', this.#space(other), 'addr', 'del', `${address}/32`, 'dev', 'eth0'])
    ip('-n', this.#space(index), 'addr', 'add', `${address}/32`, 'dev', 'eth0')
    ip('neigh', 'flush', 'to', address, 'dev', this.#bridge)
    return address
  }

  /** Drops all packets from `from` to `to`. The other direction is unaffected. */
  cut(from: number, to: number): void {
    ip('-n', this.#space(from), 'neigh', 'replace', this.address(to), 'lladdr', '02:00:00:00:00:01', 'dev', 'eth0')
  }

  /** Starts the helper process that delays packets. Returns why it failed, or null. */
  async enableDelays(): Promise<string | null> {
    const device = `fmqs${this.#run}-`
    try {
      this.#forwarder = await startForwarder(device, this.#count)
      for (let index = 0; index < this.#count; index++) {
        const space = this.#space(index)
        // The helper's file descriptor keeps working after the device has moved into the namespace.
        ip('link', 'set', `${device}${index + 1}`, 'netns', space, 'name', 'slow0')
        ip('-n', space, 'link', 'set', 'slow0', 'txqueuelen', '10000', 'up')
        for (const key of ['all', 'slow0'])
          ip('netns', 'exec', space, 'sysctl', '-qw', `net.ipv4.conf.${key}.rp_filter=0`)
      }
      return null
    } catch (error) {
      return (error as Error).message
    }
  }

  /** Delays packets from `from` to `to` and drops some. The other direction is unaffected. */
  slow(from: number, to: number, delayMs: number, lossPercent: number): void {
    this.#forwarder!.stdin!.write(`${from + 1} ${to + 1} ${delayMs} ${lossPercent}\n`)
    const way = [`${this.address(to)}/32`, 'dev', 'slow0', 'src', this.address(from)]
    ip('-n', this.#space(from), 'route', 'replace', ...way)
  }

  /** Restores one direction. */
  mend(from: number, to: number): void {
    const space = this.#space(from)
    spawnSync('ip', ['-n', space, 'route', 'del', `${this.address(to)}/32`, 'dev', 'slow0'])
    spawnSync('ip', ['-n', space, 'neigh', 'del', this.address(to), 'dev', 'eth0'])
  }

  join(): void {
    for (let index = 0; index < this.#count; index++)
      ip('-n', this.#space(index), 'neigh', 'flush', 'all', 'nud', 'all')
  }

  end(): void {
    this.#forwarder?.stdin?.end()
    for (const container of this.#containers.values()) spawnSync('ip', ['netns', 'del', container])
    if (this.#hosts !== null) rmSync(this.#hosts.directory, { recursive: true, force: true })
    for (let index = 0; index < this.#count; index++) {
      spawnSync('ip', ['link', 'del', this.#near(index)])
      spawnSync('ip', ['netns', 'del', this.#space(index)])
    }
    spawnSync('ip', ['link', 'del', this.#bridge])
  }

  #addressOf(number: number): string {
    return this.#family === 4 ? `${this.#subnet}.${number}` : `fd66:6d71:${(this.#run + 1).toString(16)}::${number}`
  }

  /** Returns the arguments of `ip`. Without `nodad`, an IPv6 address is unusable for its first second. */
  #addAddress(address: string, device: string): string[] {
    return ['addr', 'add', 'dev', device, ...(this.#family === 4 ? [`${address}/24`] : [`${address}/64`, 'nodad'])]
  }

  get #subnet(): string {
    return `10.${64 + (this.#run >> 8)}.${this.#run & 255}`
  }

  get #bridge(): string {
    return `${BRIDGE}${this.#run}`
  }

  #space(index: number): string {
    return `${SPACE}${this.#run}-${index}`
  }

  #near(index: number): string {
    return `fmqv${this.#run}-${index}`
  }

  #open(): void {
    ip(...this.#addAddress(this.outsideAddress, this.#bridge))
    ip('link', 'set', this.#bridge, 'up')
    for (let index = 0; index < this.#count; index++) {
      const [space, near] = [this.#space(index), this.#near(index)]
      ip('netns', 'add', space)
      ip('link', 'add', near, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', space)
      ip('link', 'set', near, 'master', this.#bridge)
      ip('link', 'set', near, 'up')
      ip('-n', space, ...this.#addAddress(this.address(index), 'eth0'))
      ip('-n', space, 'link', 'set', 'eth0', 'up')
      ip('-n', space, 'link', 'set', 'lo', 'up')
    }
  }
}

/**
 * Creates a bridge with an unused number, and returns the number. It also selects the subnet and the names of the
 * namespaces, so that networks do not collide. Without a fixed MAC address, a bridge changes it with its ports.
 */
function createBridge(): number {
  for (let tries = 0; ; tries++) {
    const run = (process.pid + tries * SUBNET_STRIDE) % SUBNETS
    try {
      ip('link', 'add', `${BRIDGE}${run}`, 'address', '02:00:00:00:00:fe', 'type', 'bridge')
      return run
    } catch (error) {
      if (tries === SUBNET_TRIES_MAX || !/File exists/.test((error as Error).message)) throw error
    }
  }
}

/** Compiles and starts `slow-network.c`. Resolves when its devices exist. */
async function startForwarder(device: string, count: number): Promise<ChildProcess> {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-slow-network-'))
  try {
    const program = join(directory, 'slow-network')
    const { status, stderr, error } = spawnSync('cc', ['-O2', '-o', program, FORWARDER_SOURCE], { encoding: 'utf8' })
    if (status !== 0) throw new Error(`slow links need a C compiler (cc): ${error?.message ?? stderr.trim()}`)
    const child = spawn(program, [device, String(count)])
    child.stdin.on('error', () => {})
    const failure = child.stderr.toArray().then((chunks) => chunks.join('').trim() || 'slow-network has exited')
    const reason = await Promise.race([once(child.stdout, 'data').then(() => null), failure])
    if (reason !== null) throw new Error(reason)
    return child
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

function ip(...args: string[]): void {
  const { status, stderr, error } = spawnSync('ip', args, { encoding: 'utf8' })
  if (status !== 0) throw new Error(`ip ${args.join(' ')}: ${error?.message ?? stderr.trim()}`)
}
