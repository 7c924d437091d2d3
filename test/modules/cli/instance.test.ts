/** Runs `flockmq start --instance` with its real ports. */
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { until } from '../../support/wait.ts'
import { type Finished, runCli } from './run-cli.ts'

/** The ports are fixed, so each test process uses its own loopback address. Only Linux has more than one by default. */
const HOST = process.platform === 'linux' ? `127.1.${(process.pid >> 7) % 256}.${(process.pid % 128) + 1}` : '127.0.0.1'
const env = {
  FLOCKMQ_MQTT_LISTENERS_TCP_HOST: HOST,
  FLOCKMQ_MQTT_LISTENERS_WS_HOST: HOST,
  FLOCKMQ_API_HOST: HOST,
  FLOCKMQ_CLUSTER_HOST: HOST,
  // The flag overrides the environment.
  FLOCKMQ_NODE_NAME: 'from-environment',
}

/** Returns an empty directory, and a function that runs a command line in it. */
function openDirectory(): { cwd: string; flockmq: (line: string) => Promise<Finished> } {
  const cwd = mkdtempSync(join(tmpdir(), 'flockmq-instance-'))
  const flockmq = (line: string) => runCli(line.split(' '), { cwd, env })
  onTestFinished(async () => {
    await Promise.all(readdirSync(cwd).map((data) => flockmq(`stop --data ${data}`)))
    rmSync(cwd, { recursive: true, force: true })
  })
  return { cwd, flockmq }
}

test('an instance joins a seed, and keeps its name, ports and data through a restart', async () => {
  const { flockmq } = openDirectory()
  const start = `start --daemon --instance 8 --seed ${HOST}:7958`
  const identify = async () => {
    const { stdout } = await flockmq('status --data n8 --json')
    const { hostId, listeners, cluster } = JSON.parse(stdout).details
    expect(cluster.alive).toBe(2)
    return { hostId, ports: listeners.map(({ address }: { address: string }) => Number(address.split(':').at(-1))) }
  }
  expect(await flockmq('start --daemon --instance 7')).toMatchObject({ code: 0 })
  expect(await flockmq(start)).toMatchObject({ code: 0 })
  const before = await until(identify)
  expect(before).toEqual({ hostId: expect.any(String), ports: [1890, 8090, 7960, 7961, 8098] })
  expect((await flockmq('members --data n8')).stdout).toMatch(/^n7 .* alive .*\n^n8\* .* alive /m)

  expect(await flockmq('stop --data n8')).toMatchObject({ code: 0 })
  expect(await flockmq(start)).toMatchObject({ code: 0 })
  expect(await until(identify)).toEqual(before)
})

test('a port in use is named, and --set and --data override the instance', async () => {
  const { cwd, flockmq } = openDirectory()
  const other = createServer().listen(1888, HOST)
  onTestFinished(() => void other.close())
  await once(other, 'listening')
  const refused = await flockmq('start --instance 6 --data elsewhere')
  expect(refused.stderr).toContain(`mqtt.listeners.tcp.port: ${HOST}:1888 is in use`)
  expect(refused.code).toBe(1)

  const overrides = '--set mqtt.listeners.tcp.port=0 --set node.name=own --data elsewhere'
  expect(await flockmq(`start --daemon ${overrides} --instance 6`)).toMatchObject({ code: 0 })
  expect((await flockmq(`members --api http://${HOST}:8096`)).stdout).toMatch(/^own\* /m)
  expect(existsSync(join(cwd, 'n6'))).toBe(false)
})

test.each([
  ['0', 'It must be an integer from 1 to 8.'],
  ['9', 'It must be an integer from 1 to 8.'],
  ['n2', 'It must be an integer from 1 to 8.'],
  ['2 --join beta.invite', "cannot be used with option '--join <file>'"],
])('--instance %s is refused, and creates nothing', async (rest, message) => {
  const { cwd, flockmq } = openDirectory()
  expect(await flockmq(`start --instance ${rest}`)).toMatchObject({ code: 2, stderr: expect.stringContaining(message) })
  expect(readdirSync(cwd)).toEqual([])
})
