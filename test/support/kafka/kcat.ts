/** Reads and writes Kafka records with kcat, a client that shares no code with the connector. */
import { execFile } from 'node:child_process'

const TIMEOUT_MS = 60_000
const OUTPUT_BYTES_MAX = 1 << 29

export interface ReadRecord {
  readonly partition: number
  readonly offset: number
  readonly ts: number
  readonly key: string | null
  readonly payload: string | null
  /** Names and values, alternating. */
  readonly headers?: string[]
}

/** Runs kcat against `address` and returns its output. */
export function kcat(address: string, args: readonly string[], input: string | Buffer = ''): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const options = { encoding: 'buffer', timeout: TIMEOUT_MS, maxBuffer: OUTPUT_BYTES_MAX } as const
    const child = execFile('kcat', ['-b', address, ...args], options, (error, output) =>
      error ? reject(error) : resolve(output),
    )
    // If kcat exits before it has read its input, the exit code reports the cause.
    child.stdin?.on('error', () => {}).end(input)
  })
}

/** Returns all records of an existing topic, in order within each partition. */
export async function readRecords(address: string, topic: string): Promise<ReadRecord[]> {
  const output = await kcat(address, ['-C', '-t', topic, '-e', '-q', '-J', '-X', 'fetch.wait.max.ms=10'])
  const lines = output.toString().split('\n')
  return lines.filter((line) => line !== '').map((line) => JSON.parse(line))
}
