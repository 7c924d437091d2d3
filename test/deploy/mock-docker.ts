/**
 * The `docker` commands of docs/operations/docker.md, on real processes in network and mount namespaces. It ignores resource limits,
 * and resolves names by /etc/hosts. The tests in guest/ cover those under Docker itself.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chownSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, connect, createServer, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pipeline } from 'node:stream'
import { text } from 'node:stream/consumers'
import { isDeepStrictEqual, parseEnv } from 'node:util'
import { onTestFinished } from 'vitest'
import { parse } from 'yaml'
import { CliProcess } from '../modules/cli/run-cli.ts'
import { Network } from '../support/network.ts'
import {
  type Container,
  containerCommand,
  IMAGE_UID,
  type Image,
  type Mount,
  ownsDirectory,
  shellLine,
} from './containers.ts'
import { type Document, textOf } from './examples.ts'

const HOSTS = ['node-1', 'node-2', 'node-3', 'haproxy', 'machine']
const SWITCHES = ['--rm', '-i', '-d', '-f', '-T', '--init', '--no-deps', '--build', '--force-recreate', '--volumes']

interface Service {
  container: Container
  command: readonly string[]
  host: string
  ports: readonly string[]
}

export const currentImage = (): Image => ({ dockerfile: textOf('docker/Dockerfile'), root: '.' })

export class MockDocker {
  /** The image of the containers that are created from now on. */
  image = currentImage()
  readonly #root = mkdtempSync(join(tmpdir(), 'flockmq-docker-'))
  readonly #network = Network.open(HOSTS.length)
  readonly #running = new Map<string, { service: Service; process: CliProcess }>()
  readonly #servers: Server[] = []
  /** The script of the `docker` command. It sends its arguments to this object, and runs the script in the response. */
  readonly script =
    `script=$(printf '%s\\0' "$PWD" "$@" | curl -sS --noproxy '*' --unix-socket ${this.#root}/socket --data-binary @- http://127.0.0.1/)\neval "$script"`

  constructor() {
    this.#network.nameHosts(HOSTS, 'address')
    mkdirSync(join(this.#root, 'empty'))
    const server = createHttpServer(async (request, response) => {
      const [directory, ...args] = (await text(request)).split('\0').slice(0, -1)
      const failure = (error: Error) => `${shellLine(['echo', error.message])} >&2; exit 125`
      response.end(await this.#handle(directory!, args).catch(failure))
    })
    this.#servers.push(server.listen(join(this.#root, 'socket')))
    onTestFinished(async ({ task }) => {
      for (const name of [...this.#running.keys()]) {
        if (task.result?.state === 'fail') console.log(`${name}:\n${this.logOf(name).slice(-4000)}`)
        await this.#remove(name, 'SIGKILL')
      }
      for (const each of this.#servers) each.close()
      this.#network.end()
      rmSync(this.#root, { recursive: true, force: true })
    })
  }

  /** The command that enters the network namespace of a container's host name, or of the `machine`. */
  networkOf(host: string): string[] {
    return this.#network.prefix(HOSTS.indexOf(host))
  }

  /** The address from which the connections to a published port come. */
  get clientAddress(): string {
    return this.#network.outsideAddress
  }

  volume(name: string): string {
    return join(this.#root, 'volumes', name)
  }

  logOf(name: string): string {
    const { stdout, stderr } = this.#running.get(name)!.process
    return stdout + stderr
  }

  /** Returns a free loopback port that leads to a published one. */
  async forward(port: number): Promise<number> {
    const host = this.#network.address(HOSTS.indexOf(this.#publisherOf(port)))
    const server = createServer((socket) => pipeline(socket, connect({ host, port }), socket, () => {}))
    this.#servers.push(server)
    await once(server.listen(0, '127.0.0.1'), 'listening')
    return (server.address() as AddressInfo).port
  }

  /** Kills a container's process, and starts it again as its restart policy would. */
  async crash(name: string): Promise<void> {
    const { service } = this.#running.get(name)!
    await this.#remove(name, 'SIGKILL')
    this.#start(name, service)
  }

  /** Discards every container and volume, as the loss of the machine does. */
  async reset(): Promise<void> {
    for (const name of [...this.#running.keys()]) await this.#remove(name, 'SIGKILL')
    rmSync(this.volume(''), { recursive: true })
  }

  async #handle(directory: string, args: string[]): Promise<string> {
    const verb = args.splice(0, /^(compose|volume)$/.test(args[0]!) ? 2 : 1).join(' ')
    if (verb === 'build') return ''
    const flags: Record<string, string[]> = {}
    while (args[0]?.startsWith('-')) {
      const flag = args.shift()!
      flags[flag] = SWITCHES.includes(flag) ? [] : [...(flags[flag] ?? []), args.shift()!]
    }
    const [name = '', ...rest] = args
    if (verb === 'run') return this.#run(flags, rest)
    if (verb.endsWith('exec')) return this.#foreground(this.#running.get(name)!.service.container, rest)
    if (verb === 'rm') await this.#remove(name, 'SIGKILL')
    else if (verb === 'volume rm') rmSync(this.volume(name), { recursive: true, force: true })
    else if (verb === 'compose up') await this.#up(directory, args, '--force-recreate' in flags)
    else if (verb === 'compose down') await this.#down(readProject(directory), '--volumes' in flags)
    else throw new Error(`The mock has no "docker ${verb}"`)
    return ''
  }

  #run(flags: Record<string, string[]>, args: string[]): string {
    // The published ports of the host's network are those on the loopback address of the container that publishes them.
    const host = flags['--network']?.[0] === 'host' ? this.#publisherOf(8883) : flags['--hostname']?.[0]
    const container: Container = {
      image: this.image,
      network: host ? this.networkOf(host) : ['unshare', '--net', 'sh', '-ec', 'ip link set lo up; exec "$@"', 'sh'],
      mounts: (flags['-v'] ?? []).map((volume) => this.#mount(volume)),
      env: Object.fromEntries((flags['-e'] ?? []).map((pair) => pair.split('='))),
      directory: flags['-w']?.[0],
    }
    const command = [flags['--entrypoint']?.[0] ?? 'flockmq', ...(args.length > 0 ? args : ['start'])]
    if (!('-d' in flags)) return this.#foreground(container, command)
    this.#start(flags['--name']![0]!, { container, command, host: host!, ports: flags['-p'] ?? [] })
    return ''
  }

  async #up(directory: string, names: string[], isForced: boolean): Promise<void> {
    const project = readProject(directory)
    const mountOf = (volume: string) => {
      const source = volume.split(':')[0]!
      if (source.startsWith('.')) return this.#mount(`${directory}/${volume}`)
      if (!project.volumes[source]?.external) return this.#mount(`${project.name}_${volume}`)
      if (!existsSync(this.volume(source))) throw new Error(`external volume "${source}" not found`)
      return this.#mount(volume)
    }
    for (const host of names.length > 0 ? names : Object.keys(project.services)) {
      const { environment: env = {}, volumes, command = ['start'], ports = [] } = project.services[host]
      const isProxy = host === 'haproxy'
      const mounts = isProxy ? [this.#proxyConfig(mountOf(volumes[0]))] : volumes.map(mountOf)
      const service: Service = {
        container: { image: this.image, network: this.networkOf(host), mounts, env },
        command: isProxy ? ['haproxy', '-db', '-n', '200', '-f', '/etc/haproxy'] : ['flockmq', ...command],
        host,
        ports,
      }
      if (!isForced && isDeepStrictEqual(service, this.#running.get(host)?.service)) continue
      await this.#remove(host, 'SIGTERM')
      this.#start(host, service)
    }
  }

  async #down({ name, services, volumes }: Document, removesVolumes: boolean): Promise<void> {
    await Promise.all(Object.keys(services).map((service) => this.#remove(service, 'SIGTERM')))
    for (const volume of removesVolumes ? Object.keys(volumes) : [])
      rmSync(this.volume(`${name}_${volume}`), { recursive: true, force: true })
  }

  /** Copies HAProxy's configuration without its resolvers, because there is no DNS server. */
  #proxyConfig({ source }: Mount): Mount {
    const mount = this.#mount('haproxy:/etc/haproxy:ro')
    const config = readFileSync(source, 'utf8').replaceAll(/^resolvers .*(\n .*)*| resolvers names/gm, '')
    writeFileSync(join(mount.source, 'haproxy.cfg'), config)
    return mount
  }

  /** As under Docker, a new volume belongs to root unless the image has its directory. */
  #mount(volume: string): Mount {
    const [name = '', target = '', mode] = volume.split(':')
    const source = resolve(this.volume(''), name)
    if (!existsSync(source)) {
      mkdirSync(source, { recursive: true })
      if (ownsDirectory(this.image, target)) chownSync(source, IMAGE_UID, IMAGE_UID)
    }
    return { source, target, isReadOnly: mode === 'ro' }
  }

  #publisherOf(port: number): string {
    const services = [...this.#running.values()].map(({ service }) => service)
    const publisher = services.find(({ ports }) => ports.some((each) => each.endsWith(`${port}:${port}`)))
    if (publisher === undefined) throw new Error(`No container publishes port ${port}`)
    return publisher.host
  }

  #foreground(container: Container, command: readonly string[]): string {
    return `exec ${shellLine(containerCommand(container, command, join(this.#root, 'empty')))}`
  }

  #start(name: string, service: Service): void {
    if (this.#running.has(name)) throw new Error(`The container name "${name}" is already in use`)
    const child = spawn('sh', ['-c', this.#foreground(service.container, service.command)])
    this.#running.set(name, { service, process: new CliProcess(child) })
  }

  async #remove(name: string, signal: NodeJS.Signals): Promise<void> {
    const running = this.#running.get(name)
    this.#running.delete(name)
    running?.process.kill(signal)
    await running?.process.finished
  }
}

function readProject(directory: string): Document {
  const file = join(directory, '.env')
  const variables: NodeJS.Dict<string> = { ...parseEnv(existsSync(file) ? readFileSync(file, 'utf8') : '') }
  const expand = (_reference: string, name: string, operator: string, rest: string) => {
    if (operator === '?' && !variables[name]) throw new Error(`${name}: ${rest}`)
    return variables[name] || rest
  }
  const yaml = readFileSync(join(directory, 'compose.yml'), 'utf8')
  return parse(yaml.replaceAll(/\$\{(\w+):([-?])(.*?)\}/g, expand), { merge: true })
}
