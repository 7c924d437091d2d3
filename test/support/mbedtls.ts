/** An MQTT device on the system's mbedTLS, the TLS library of many microcontrollers. It speaks TLS 1.2. */
import { execFile, spawnSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'

export interface DeviceOptions {
  /** A port on 127.0.0.1. */
  port: number
  /** The paths of PEM files. */
  ca: string
  cert?: string
  key?: string
  /** The name or address that the server's certificate must have. Default: localhost. */
  serverName?: string
  alpn?: string
  /** The only cipher suite to offer, by mbedTLS's name. */
  cipher?: string
  /** The device fails at a larger record, counting its header. The server is not informed of this limit. */
  bufferBytes?: number
  /** The limit to negotiate with the max_fragment_length extension. */
  maxFragmentLength?: 512 | 1024 | 2048 | 4096
  /** The file in which the device keeps its TLS session between connections. */
  sessionFile?: string
  clientId?: string
  user?: string
  password?: string
  persistent?: true
  /** A filter to subscribe to at QoS 1. */
  filter?: string
  /** The number of messages to wait for before disconnecting. */
  messages?: number
}

export interface DeviceResult {
  error: string | null
  /** The return code of the CONNACK, or -1 if none arrived. */
  connack: number
  messages: number
  largestRecord: number
  resumed: boolean
  alpn: string
  cipher: string
}

const run = promisify(execFile)
const HANG_MS = 240_000
/** Shared by all test files of a worker, so no file may delete it. */
let program: Promise<string> | undefined

/** Whether the tests that need mbedTLS are skipped, with a notice. In CI they run, and fail, instead. */
export function skipsMbedtls(): boolean {
  if (process.env.CI) return false
  if (spawnSync('cc', ['-M', '-x', 'c', '-'], { input: '#include <mbedtls/ssl.h>' }).status === 0) return false
  console.warn('Some tests are skipped: they need a C compiler (cc) and mbedTLS (libmbedtls-dev)')
  return true
}

/** Connects once, logs in, receives the expected messages and disconnects. */
export async function mbedtlsDevice(options: DeviceOptions): Promise<DeviceResult> {
  program ??= build()
  const args = Object.entries(options).map(([name, value]) => `${name}=${value}`)
  const { stdout, stderr } = await run(await program, args, { timeout: HANG_MS })
  return { error: stderr.trim() || null, ...JSON.parse(stdout) }
}

async function build(): Promise<string> {
  const directory = join(import.meta.dirname, '../../build/dev/mbedtls', process.env.VITEST_POOL_ID ?? '')
  mkdirSync(directory, { recursive: true })
  const [source, output] = [join(import.meta.dirname, 'mbedtls-device.c'), join(directory, 'device')]
  await run('cc', ['-o', output, source, '-lmbedtls', '-lmbedx509', '-lmbedcrypto'])
  return output
}
