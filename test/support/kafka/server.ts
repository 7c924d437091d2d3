/** Runs a real Kafka broker from the jars in the directory that KAFKA_JARS names. */
import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { freePorts } from '../free-ports.ts'
import { until, WAIT_MS_MAX } from '../wait.ts'

const JARS = process.env.KAFKA_JARS ?? ''
/** Flags for a cheap start. They cost peak throughput, so a benchmark passes its own. */
const FAST_START = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', '-XX:-UsePerfData', '-Xms256m', '-Xmx512m']
const SMALL_HEAP = ['-Xms64m', '-Xmx192m']
const CLUSTER_ID = 'MkU3OEVBNTcwNTJENDM2Qk'
const LOG_CHARACTERS_MAX = 8000
/** An ApiVersions request of version 0, without a client id. */
const PROBE = Buffer.from('0000000a0012000000000001ffff', 'hex')

/** The user of the SASL listener, for PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512. */
export const KAFKA_USER = { username: 'flock', password: 'kafka-secret' } as const

/** Returns whether tests that need Kafka are skipped, and prints why. They are never skipped in CI. */
export function skipsKafka(): boolean {
  if (process.env.CI) return false
  const missing = [
    ...(existsSync(JARS) ? [] : ['KAFKA_JARS']),
    ...['java', 'kcat'].filter((program) => spawnSync('sh', ['-c', `command -v ${program}`]).status !== 0),
  ]
  if (missing.length > 0) {
    console.warn(`The Kafka tests are skipped. Missing: ${missing.join(', ')} (see docs/contributing/README.md)`)
  }
  return missing.length > 0
}

export interface KafkaOptions {
  /** PEM texts. With them, Kafka also has a TLS listener that requires a client certificate, and a SASL over TLS one. */
  readonly tls?: { readonly cert: string; readonly key: string; readonly ca: string }
  /** Further broker properties. By default, topics are created on first use, with 3 partitions. */
  readonly properties?: Readonly<Record<string, string | number | boolean>>
  readonly javaFlags?: readonly string[]
  /** The address of the plaintext listener. Default: 127.0.0.1. */
  readonly host?: string
  /** Four free ports, for a caller that allocates ports itself. */
  readonly ports?: readonly number[]
}

export class KafkaServer {
  /** The listeners, as `host:port`. */
  readonly address: string
  readonly tlsAddress: string
  readonly saslAddress: string
  readonly #controller: string
  /** Node 1 is also the controller. */
  readonly #nodeId: number
  readonly #directory = mkdtempSync(join(tmpdir(), 'flockmq-kafka-'))
  readonly #java: readonly string[]
  readonly #killOnExit = (): void => void this.#process?.kill('SIGKILL')
  #process: ChildProcess | null = null

  /** Formats a data directory and starts Kafka. Resolves when it serves requests. */
  static async start(options: KafkaOptions = {}): Promise<KafkaServer> {
    if (!existsSync(JARS))
      throw new Error("KAFKA_JARS must name the directory of Kafka's jars: see docs/contributing/README.md")
    const server = new KafkaServer(options.ports ?? (await freePorts(4)), options)
    try {
      await server.#format(options)
      await server.restart()
    } catch (error) {
      await server.close()
      throw error
    }
    return server
  }

  /** Starts brokers with the node ids 1 to `size`. Only the first is a controller, so it must keep running. */
  static async startCluster(size: number, properties: KafkaOptions['properties'] = {}): Promise<KafkaServer[]> {
    const options = { properties, javaFlags: [...FAST_START, ...SMALL_HEAP] }
    const ports = await freePorts(size + 1)
    const servers = Array.from(
      { length: size },
      (_, index) => new KafkaServer([ports[index]!, 0, 0, ports[size]!], options, index + 1),
    )
    try {
      for (const server of servers) await server.#format(options)
      await Promise.all(servers.map((server) => server.restart()))
    } catch (error) {
      await Promise.all(servers.map((server) => server.close()))
      throw error
    }
    return servers
  }

  private constructor(ports: readonly number[], options: KafkaOptions, nodeId = 1) {
    const { host = '127.0.0.1', javaFlags = FAST_START } = options
    this.#nodeId = nodeId
    this.address = `${host}:${ports[0]}`
    this.tlsAddress = `127.0.0.1:${ports[1]}`
    this.saslAddress = `127.0.0.1:${ports[2]}`
    this.#controller = `127.0.0.1:${ports[3]}`
    this.#java = [...javaFlags, '-cp', resolve(JARS, '*')]
    process.once('exit', this.#killOnExit)
  }

  /** Starts Kafka on the same ports and data. A running process is killed first. */
  async restart(): Promise<void> {
    await this.kill()
    const child = spawn('java', [...this.#java, 'kafka.Kafka', 'server.properties'], {
      cwd: this.#directory,
      stdio: ['ignore', 'ignore', 'pipe'],
    })
    this.#process = child
    let log = ''
    const record = (text: unknown): void => {
      log = `${log}${text}`.slice(-LOG_CHARACTERS_MAX)
    }
    child.on('error', record).stderr.on('data', record)
    const deadline = AbortSignal.timeout(WAIT_MS_MAX)
    await until(
      () => `Kafka has started\n${log}`,
      () => {
        const exit = child.exitCode ?? child.signalCode
        if (exit !== null) throw new Error(`Kafka exited with ${exit} while it was starting\n${log}`)
        return responds(this.address, deadline)
      },
    )
  }

  /** Freezes the process: connections stay open and new ones are accepted, but nothing responds. */
  pause(): void {
    this.#process?.kill('SIGSTOP')
  }

  resume(): void {
    this.#process?.kill('SIGCONT')
  }

  /** Kills the process and keeps its data. */
  async kill(): Promise<void> {
    const child = this.#process
    this.#process = null
    if (child?.exitCode === null && child.signalCode === null && child.kill('SIGKILL')) await once(child, 'exit')
  }

  /** Kills the process and deletes its data. */
  async close(): Promise<void> {
    await this.kill()
    process.off('exit', this.#killOnExit)
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async #format({ tls, properties }: KafkaOptions): Promise<void> {
    const { username, password } = KAFKA_USER
    const isController = this.#nodeId === 1
    const secured = tls ? [`SSL://${this.tlsAddress}`, `SASL_SSL://${this.saslAddress}`] : []
    const listeners = [`PLAINTEXT://${this.address}`, ...secured].join(',')
    const login = (mechanism: string, module: string): Record<string, string> => ({
      [`listener.name.sasl_ssl.${mechanism}.sasl.jaas.config`]: `org.apache.kafka.common.security.${module};`,
    })
    const security = tls && {
      'ssl.keystore.type': 'PEM',
      'ssl.keystore.location': 'server.pem',
      'ssl.truststore.type': 'PEM',
      'ssl.truststore.location': 'ca.pem',
      'ssl.client.auth': 'required',
      'sasl.enabled.mechanisms': 'PLAIN,SCRAM-SHA-256,SCRAM-SHA-512',
      ...login('plain', `plain.PlainLoginModule required user_${username}="${password}"`),
      ...login('scram-sha-256', 'scram.ScramLoginModule required'),
      ...login('scram-sha-512', 'scram.ScramLoginModule required'),
    }
    const settings = {
      'process.roles': isController ? 'broker,controller' : 'broker',
      'node.id': this.#nodeId,
      listeners: isController ? `${listeners},CONTROLLER://${this.#controller}` : listeners,
      'advertised.listeners': listeners,
      'controller.listener.names': 'CONTROLLER',
      'listener.security.protocol.map': 'CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL',
      'controller.quorum.bootstrap.servers': this.#controller,
      'log.dirs': 'data',
      'num.partitions': 3,
      'num.network.threads': 1,
      'log.cleaner.enable': false,
      'offsets.topic.replication.factor': 1,
      'offsets.topic.num.partitions': 1,
      'transaction.state.log.replication.factor': 1,
      'transaction.state.log.num.partitions': 1,
      'transaction.state.log.min.isr': 1,
      'group.initial.rebalance.delay.ms': 0,
      // After a kill, the controller accepts the new process only when the session of the old one has expired.
      'broker.session.timeout.ms': 3000,
      'broker.heartbeat.interval.ms': 500,
      ...security,
      ...properties,
    }
    const write = (name: string, text: string): void => writeFileSync(join(this.#directory, name), text)
    write('server.properties', Array.from(Object.entries(settings), ([key, value]) => `${key}=${value}\n`).join(''))
    if (tls) {
      write('server.pem', `${tls.key}\n${tls.cert}`)
      write('ca.pem', tls.ca)
    }
    if (!isController) {
      // This file is all that formatting gives a broker, so writing it saves the start of a JVM.
      mkdirSync(join(this.#directory, 'data'))
      return write('data/meta.properties', `version=1\ncluster.id=${CLUSTER_ID}\nnode.id=${this.#nodeId}\n`)
    }
    const users = (tls ? [256, 512] : []).map(
      (bits) => `--add-scram=SCRAM-SHA-${bits}=[name=${username},password=${password}]`,
    )
    const format = ['format', '--standalone', `--cluster-id=${CLUSTER_ID}`, '--config=server.properties']
    await promisify(execFile)('java', [...this.#java, 'kafka.tools.StorageTool', ...format, ...users], {
      cwd: this.#directory,
    })
  }
}

/** Kafka accepts connections early in its start, but responds only when it is ready. */
async function responds(address: string, signal: AbortSignal): Promise<boolean> {
  const [host, port] = address.split(':')
  const socket = connect(Number(port), host)
  socket.write(PROBE)
  try {
    await once(
      socket.once('end', () => socket.destroy(new Error('closed'))),
      'data',
      { signal },
    )
    return true
  } catch {
    return false
  } finally {
    socket.destroy()
  }
}
