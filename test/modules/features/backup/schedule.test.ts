/** Runs the backup commands before and after the loss of a cluster. */
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { type Broker, startBroker } from '../../../../src/index.ts'
import { until } from '../../../support/wait.ts'
import { flockmqOnPath, spawnShell } from '../../cli/shell.ts'

const TOKEN = 'admin-1b9d6bcd0bb5a1'
const ACME = 'acme-9b1deb4d3b7d4b'
const directory = mkdtempSync(join(tmpdir(), 'flockmq-schedule-'))
const nodes: Broker[] = []
let path: string

function startNode(name: string, seeds: string[] = []): Promise<Broker> {
  const api = { token: TOKEN, tokens: { acme: { token: ACME, role: 'admin', tenant: 'acme' } } } as const
  return startBroker({ node: { name }, cluster: { seeds }, api, log: { level: 'error' } })
}

function run(node: Broker, line: string) {
  const env = { PATH: path, FLOCKMQ_API_URL: node.addresses.api!, FLOCKMQ_API_TOKEN: TOKEN }
  return spawnShell(`cd '${directory}' && ${line}`, env).finished
}

async function timesOf(node: Broker): Promise<Record<string, number>> {
  const response = await fetch(`${node.addresses.api}/metrics`, { headers: { authorization: `Bearer ${TOKEN}` } })
  const found = (await response.text()).matchAll(/^flockmq_backup_last_(\w+)_timestamp_seconds (.*)$/gm)
  return Object.fromEntries([...found].map(([, event, value]) => [event, Number(value)]))
}

beforeAll(async () => {
  path = await flockmqOnPath(directory)
  nodes.push(await startNode('n1'))
  nodes.push(await startNode('n2', [nodes[0]!.addresses.cluster!]), await startNode('new'))
  await nodes[0]!.publish('state', 'on', { qos: 1, retain: true })
})

afterAll(async () => {
  await Promise.all(nodes.map((node) => node.stop()))
  rmSync(directory, { recursive: true })
})

test('a failed schedule, a pipe and a backup of a tenant are no success', async () => {
  const [first] = nodes as [Broker]
  expect(await run(first, 'flockmq backup - > piped.backup')).toMatchObject({ code: 0 })
  // Without --quiet, a slow backup prints its progress. Warnings are printed either way.
  const ofTenant = await run(first, `FLOCKMQ_API_TOKEN=${ACME} flockmq backup acme --keep 1 --tenant acme --quiet`)
  expect(ofTenant).toMatchObject({ code: 0, stderr: '' })
  expect(await timesOf(first)).toEqual({})
  expect(await run(first, 'flockmq backup none/backups --keep 2')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('Cannot write "none/backups"'),
  })
  await until(async () => expect(await timesOf(first)).toEqual({ attempt: expect.any(Number) }))
  expect((await run(first, 'flockmq status')).stdout).toMatch(/^ {2}backup +none has succeeded/m)
})

test('every node exports the time of a verified backup, which an older one does not lower', async () => {
  const [first, second] = nodes as [Broker, Broker]
  const { stdout, stderr } = await run(first, 'flockmq backup cluster.backup --json')
  expect(stderr).not.toContain('miss it')
  const { success } = await timesOf(first)
  // The node adds the duration of the request.
  expect(success! * 1000).toBeGreaterThan(JSON.parse(stdout).header.createdAtMs - 1000)
  expect(success! * 1000).toBeLessThan(Date.now() + 1000)
  await until(async () => expect((await timesOf(second)).success).toBe(success))
  expect((await run(second, 'flockmq status')).stdout).toMatch(/^ {2}backup +\w+ ago \(20/m)

  const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' }
  const body = JSON.stringify({ cluster: JSON.parse(stdout).header.cluster, ageMs: 86_400_000 })
  const response = await fetch(`${first.addresses.api}/api/v1/backup/success`, { method: 'POST', headers, body })
  expect(await response.json()).toMatchObject({ lastSuccess: new Date(Math.round(success! * 1000)).toISOString() })
})

test("a new cluster keeps the lost one's backups, and its schedule continues", async () => {
  const [first, , fresh] = nodes as [Broker, Broker, Broker]
  const lost = JSON.parse((await run(first, 'flockmq backup backups --keep 1 --json')).stdout).file
  const good = readFileSync(join(directory, 'cluster.backup'))
  expect(await run(fresh, 'flockmq backup cluster.backup')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('No backup was written: "cluster.backup" is a backup of another cluster'),
  })
  expect(readFileSync(join(directory, 'cluster.backup'))).toEqual(good)
  expect(await run(fresh, 'flockmq backup verify piped.backup --record')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('but this is the cluster'),
  })
  expect(await timesOf(fresh)).toEqual({})
  expect(await run(fresh, 'flockmq backup - | flockmq backup verify - --record')).toMatchObject({ code: 0 })
  expect(await timesOf(fresh)).toEqual({ success: expect.any(Number) })

  await until('a later backup replaces the first', async () => {
    const { stdout, stderr } = await run(fresh, 'flockmq backup backups --keep 1')
    expect(stderr).toContain(`Kept all backups of other clusters (1). The newest is "${lost}"`)
    return /^Deleted backups\/flockmq-/m.test(stdout)
  })
  expect(readdirSync(join(directory, 'backups'))).toHaveLength(2)
  expect((await run(fresh, 'flockmq backup list backups')).stdout.split('\n')[2]).toContain(lost)
})

test('a restore reads a pipe without a writable temporary directory', async () => {
  writeFileSync(join(directory, 'file'), '')
  const { code, stdout, stderr } = await run(nodes[2]!, 'cat cluster.backup | TMPDIR=file flockmq restore - --json')
  expect(code, stderr).toBe(0)
  expect(JSON.parse(stdout).counts.restored.retained).toBe(1)
})
