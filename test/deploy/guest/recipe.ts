/** What the tests of the recipes share: the manual's commands, and the checks of a node in the guest. */
import { readFileSync } from 'node:fs'
import { expect } from 'vitest'
import { blocksOf } from '../../docs/run-page.ts'
import type { TlsEndpoint } from '../acceptance.ts'
import type { Guest } from './guest.ts'

export const TLS_PORT = 8883
/** The memory limit of every node. It is below 960 MiB, from which on all nodes get the same heap flags. */
export const MEMORY_MIB = 512

/** Returns the shell blocks under a heading of the manual. */
export function commandsOf(page: string, heading: string): [string, ...string[]] {
  const sections = readFileSync(`docs/${page}.md`, 'utf8').split(/^##+ /m)
  const [first, ...others] = blocksOf(sections.find((text) => text.startsWith(`${heading}\n`)) ?? '')
    .filter(({ language }) => language === 'sh')
    .map(({ content }) => content)
  if (first === undefined) throw new Error(`docs/${page}.md has no commands under "${heading}"`)
  return [first, ...others]
}

export async function endpointOf(guest: Guest, caPath: string): Promise<TlsEndpoint> {
  const ca = await guest.shell(`cat ${caPath}`)
  return { url: `mqtts://127.0.0.1:${guest.hostPort(TLS_PORT)}`, ca, servername: 'mqtt.example.net' }
}

/** Checks that cgroup v2 limits a node's memory, that the node has sized its heap by it, and that it runs RocksDB. */
export async function expectLimitedNode(guest: Guest, pid: string): Promise<void> {
  const group = `/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/${pid}/cgroup)`
  expect(await guest.shell(`cat ${group}/memory.max`)).toBe(String(MEMORY_MIB * 1024 * 1024))
  expect(await guest.shell(`ps -o args= ${pid}`)).toContain('--max-semi-space-size=4 ')
  expect(await guest.shell(`grep '[.]node$' /proc/${pid}/maps`)).toContain('/rocksdb/')
  expect(await guest.shell('dmesg')).not.toContain('oom-kill')
}

/** A node with MEMORY_MIB refuses clients from 384 MiB. If its limit falls below that, `flockmq doctor` reports it. */
export const LOWERED_MIB = 380
export const LOWERED_WARNING = `processBytesMax exceeds the memory limit of ${LOWERED_MIB} MiB`
