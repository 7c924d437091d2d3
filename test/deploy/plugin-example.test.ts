import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test, vi } from 'vitest'
import { startBroker } from '../support/broker.ts'
import { until } from '../support/wait.ts'

test('the example plugin stores a message before its publisher is acknowledged', async () => {
  const folder = mkdtempSync('/tmp/flockmq-plugin-example-')
  const file = join(folder, 'messages.jsonl')
  vi.stubEnv('ARCHIVE_FILE', file)
  vi.stubEnv('ARCHIVE_FILTER', 'a/#')
  const broker = await startBroker({ set: [`plugins.subBrokers=${resolve('deploy/plugin-example/archive.mjs')}`] })
  const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, { clientId: 'p', protocolVersion: 5 })
  onTestFinished(async () => {
    await client.endAsync(true)
    await broker.stop()
    rmSync(folder, { recursive: true })
    vi.unstubAllEnvs()
  })
  const topics = () =>
    readFileSync(file, 'utf8')
      .split('\n')
      .slice(0, -1)
      .map((line) => JSON.parse(line).topic)
  // Retry, because the plugin adds its route shortly after the node starts.
  await until('the plugin receives messages', async () => {
    await client.publishAsync('a/first', '', { qos: 1 })
    return existsSync(file) && topics().includes('a/first')
  })
  await client.publishAsync('b', 'x', { qos: 1 })
  await client.publishAsync('a/b', 'good morning', { qos: 1 })
  const last = JSON.parse(readFileSync(file, 'utf8').trimEnd().split('\n').at(-1)!)
  expect(last).toEqual({ tenant: 'default', topic: 'a/b', qos: 1, publisher: 'p', payload: 'Z29vZCBtb3JuaW5n' })
  expect(topics()).not.toContain('b')
})
