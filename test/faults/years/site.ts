/** The tutorial's cluster with its devices, and what its operator knows about them. */
import { resolve } from 'node:path'
import { DAY_MS, type Host, type Hosts, tutorialCluster } from '../../support/hosts.ts'
import { repeatCommand } from '../../support/repeat.ts'
import type { Visit } from './checker.ts'

/** The host of the devices, which also keeps the CAs' keys and the backups. It runs no node. */
export const OFFICE = 'office'
export const FILTERS = 'streams.history.filters'
export const QUEUE_LIMIT = 'tenants.default.queueMessagesMax'
const DEVICE_CAS = 'mqtt.listeners.meters.tls.ca'
const DEVICES = resolve('test/faults/years/devices.js')
/** The part of the back end's queue that the backlog leaves free for the messages of a visit. */
const QUEUE_RESERVE = 100
const CENTURY_DAYS = 36_500

/** A device without a password has a certificate from `ca`. Both files are in the office. */
interface Device {
  readonly user: string
  readonly password?: string
  readonly ca?: string
  isValid: boolean
}

export class Site {
  readonly hosts: Hosts
  readonly office: Host
  members: Host[]
  devices: Device[] = []
  /** The latest edit of each setting, which must be in force even if only one file has it. */
  readonly settings = { [FILTERS]: ['site/0/#'], [QUEUE_LIMIT]: 2 * QUEUE_RESERVE }
  /** The members that still hold the data of a cluster that a restore has replaced. */
  readonly outdated = new Set<Host>()
  #days = 0
  #backEnd: Device | null = null
  #meters = 0
  #visits = 0

  constructor(hosts: Hosts) {
    this.hosts = hosts
    this.office = hosts.named(OFFICE)
    this.members = hosts.all.slice(0, 3)
  }

  /** How far all clocks are ahead. */
  get days(): number {
    return this.#days
  }

  async install(): Promise<void> {
    await this.office.ok('certs', 'create-ca', '--devices')
    const { nodes, password } = await tutorialCluster(this.hosts, (host) => this.#configure(host))
    const [first] = nodes
    for (const file of ['tls-ca.pem', 'tls-ca-key.pem']) this.office.write(file, first.read(file))
    await command(first, 'roles', 'set', 'device', 'allow publish site/#')
    await command(
      first,
      'roles',
      'set',
      'reader',
      'allow subscribe $stream/#',
      'allow subscribe #',
      'allow publish site/#',
    )
    const add = async (user: string, role: string) => {
      const secret = await command(first, 'users', 'add', user, '--role', role, '--generate')
      return { user, password: secret.trim(), isValid: true }
    }
    this.#backEnd = await add('app', 'reader')
    this.devices.push(await add('sensor', 'device'), { user: 'admin', password, isValid: true })
    await this.issueDevice()
  }

  async issueDevice(ca = 'device-ca.pem'): Promise<void> {
    const user = `meter-${++this.#meters}`
    await this.office.ok('certs', 'issue-device', user, '--role', 'device', '--ca', ca)
    this.devices.push({ user, ca, isValid: true })
  }

  passDays(days: number): void {
    this.#days += days
    this.hosts.setClocks(this.#days * DAY_MS)
  }

  /** Writes the latest edits into the host's file. */
  copySettings(host: Host): void {
    for (const [key, value] of Object.entries(this.settings)) host.configure(key, value)
  }

  /** Makes the host's listener trust the CAs of all devices. */
  async trustDevices(host: Host): Promise<void> {
    const files = new Set(this.devices.flatMap(({ ca }) => ca ?? []))
    host.write(host.setting(DEVICE_CAS) as string, Array.from(files, (file) => this.office.read(file)).join(''))
    await command(host, 'config', 'reload')
  }

  seedsFor(host: Host): string[] {
    return this.members.filter((other) => other !== host).map(({ name }) => `${name}:7946`)
  }

  /** Stops all of `hosts`, and starts them with empty data directories and the other members as their seeds. */
  async rejoinEmpty(hosts: readonly Host[]): Promise<void> {
    for (const host of hosts) await host.wipe()
    for (const host of hosts) {
      host.configure('cluster.seeds', this.seedsFor(host))
      await host.boot()
    }
  }

  async visit(): Promise<Visit> {
    const { office } = this
    const withFiles = (device: Device) =>
      device.password
        ? device
        : { ...device, cert: office.read(`${device.user}.pem`), key: office.read(`${device.user}-key.pem`) }
    const task = {
      number: ++this.#visits,
      hosts: this.members.map(({ name }) => name),
      ca: office.read('tls-ca.pem'),
      backEnd: this.#backEnd,
      devices: this.devices.map(withFiles),
      prefixes: this.settings[FILTERS].map((filter) => filter.replace('/#', '')),
      backlog: this.settings[QUEUE_LIMIT] - QUEUE_RESERVE,
    }
    const { code, stdout, stderr } = await office.spawn([DEVICES], { input: JSON.stringify(task) }).finished
    if (code !== 0) throw new Error(`The devices exited with ${code}: ${stderr}`)
    return JSON.parse(stdout.trim().split('\n').at(-1)!) as Visit
  }

  #configure(host: Host): void {
    this.copySettings(host)
    host.configure('streams.history.retentionMs', CENTURY_DAYS * DAY_MS)
    host.write('device-ca.pem', this.office.read('device-ca.pem'))
    const files = { cert: host.path('tls-cert.pem'), key: host.path('tls-key.pem'), ca: host.path('device-ca.pem') }
    host.configure('mqtt.listeners.meters', {
      type: 'tls',
      host: '::',
      port: 8884,
      tls: { ...files, requireClientCert: true, userFromCert: 'cn', roleFromCert: 'ou' },
    })
  }
}

/** Runs a command again while it reports a temporary failure, and returns its standard output. */
export async function command(host: Host, ...args: string[]): Promise<string> {
  return (await repeatCommand(`${host.name}: ${args.join(' ')}`, () => host.run(...args), [])).stdout
}
