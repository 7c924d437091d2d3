import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync, type MqttClient } from 'mqtt'
import { expect, onTestFinished, test, vi } from 'vitest'
import { createBackup } from '../../../../src/features/backup/cli/create.ts'
import { restore } from '../../../../src/features/backup/cli/restore.ts'
import type { RestoreReport } from '../../../../src/features/backup/restore/report.ts'
import { type Broker, startBroker } from '../../../../src/index.ts'
import { until } from '../../../support/wait.ts'

async function connect({ url }: Broker): Promise<MqttClient> {
  const client = await connectAsync(`mqtt://127.0.0.1:${new URL(url).port}`, { reconnectPeriod: 0 })
  // Otherwise a publish would wait indefinitely for its PUBACK after a disconnect.
  client.once('close', () => client.end(true))
  onTestFinished(() => client.endAsync(true))
  return client
}

async function restoreTo({ addresses }: Broker, file: string): Promise<RestoreReport['counts']> {
  let output = ''
  const write = vi.spyOn(process.stdout, 'write').mockImplementation((text) => Boolean((output += text)))
  const flags = { api: addresses.api!, onConflict: 'skip', timeout: 200, json: true, quiet: true } as const
  await restore(file, flags).finally(() => write.mockRestore())
  return JSON.parse(output).counts
}

async function drain(broker: Broker, name: string): Promise<string[]> {
  const worker = await connect(broker)
  const jobs: string[] = []
  worker.on('message', (_, payload) => jobs.push(String(payload)))
  await worker.publishAsync(name, 'end', { qos: 1 })
  await worker.subscribeAsync(`$share/${name}/${name}`, { qos: 1 })
  await until(() => expect(jobs).toContain('end'))
  return jobs
}

test('groups without members are restored with their messages, once', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-group-backup-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const start = async (
    name: string,
    groups: Record<string, { filter: string; window?: number; requireAcks?: boolean }>,
  ): Promise<Broker> => {
    const broker = await startBroker({ node: { data: join(directory, name) }, log: { level: 'error' }, groups })
    onTestFinished(() => broker.stop())
    return broker
  }
  const [source, target] = await Promise.all([
    start('source', { a: { filter: 'a', window: 3, requireAcks: true }, b: { filter: 'b' } }),
    start('target', { b: { filter: 'b', window: 9 } }),
  ])
  const publisher = await connect(source)
  for (const topic of ['a', 'b']) for (const job of ['1', '2']) await publisher.publishAsync(topic, job, { qos: 1 })
  const file = join(directory, 'backup')
  await createBackup(file, { api: source.addresses.api!, history: true, timeout: 200, quiet: true })

  const first = await restoreTo(target, file)
  expect(first).toMatchObject({ restored: { declaredGroup: 1, queued: 4 }, skipped: { declaredGroup: 1 } })
  expect(await restoreTo(target, file)).toMatchObject({ present: { declaredGroup: 1, queued: 4 } })
  expect(await restoreTo(source, file)).toMatchObject({ present: { declaredGroup: 2, queued: 4 } })
  for (const broker of [source, target]) {
    await expect((await connect(broker)).subscribeAsync('$share/a/a', { qos: 0 })).rejects.toThrow('Subscribe error')
    for (const name of ['a', 'b']) expect(await drain(broker, name)).toEqual(['1', '2', 'end'])
  }
})

test('a restore keeps chosen limits that equal the defaults of earlier releases', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-group-backup-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const start = async (name: string): Promise<Broker> => {
    const broker = await startBroker({ node: { data: join(directory, name) }, log: { level: 'error' } })
    onTestFinished(() => broker.stop())
    return broker
  }
  const [source, target] = await Promise.all([start('source'), start('target')])
  const urlOf = (broker: Broker, path: string): string => `${broker.addresses.api}/api/v1/tenants/default/${path}`
  const chosen = {
    'declared-groups': { name: 'a', filter: 'a', messagesMax: 1_000_000, bytesMax: 2 ** 30, dropPolicy: 'oldest' },
    streams: { name: 'a', filters: ['a'], retentionBytes: 10 * 2 ** 30 },
  }
  for (const [path, definition] of Object.entries(chosen)) {
    const request = {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(definition),
    }
    expect((await fetch(urlOf(source, path), request)).status).toBe(200)
  }
  const file = join(directory, 'backup')
  await createBackup(file, { api: source.addresses.api!, history: true, timeout: 200, quiet: true })
  await restoreTo(target, file)
  for (const [path, definition] of Object.entries(chosen))
    expect(await (await fetch(urlOf(target, `${path}/a`))).json()).toMatchObject(definition)
})
