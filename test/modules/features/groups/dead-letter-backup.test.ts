import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { createBackup } from '../../../../src/features/backup/cli/create.ts'
import { restore } from '../../../../src/features/backup/cli/restore.ts'
import type { DeadLetterView } from '../../../../src/features/dead-letters/admin.ts'
import { type Broker, startBroker } from '../../../../src/index.ts'
import { until } from '../../../support/wait.ts'

async function deadLettersOf({ addresses }: Broker): Promise<DeadLetterView[]> {
  const response = await fetch(
    `http://127.0.0.1:${new URL(addresses.api!).port}/api/v1/tenants/default/declared-groups/g/dead-letters?payload=true`,
  )
  return ((await response.json()) as { deadLetters: DeadLetterView[] }).deadLetters
}

test('a job that mqtt.js has rejected is restored as a dead letter, once', { tags: 'long' }, async () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-dead-letters-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const start = async (name: string, groups: Record<string, { filter: string }>): Promise<Broker> => {
    const broker = await startBroker({ node: { data: join(directory, name) }, log: { level: 'error' }, groups })
    onTestFinished(() => broker.stop())
    return broker
  }
  const [source, target] = await Promise.all([start('source', { g: { filter: 't' } }), start('target', {})])
  const worker = await connectAsync(`mqtt://127.0.0.1:${new URL(source.url).port}`, {
    clientId: 'w',
    protocolVersion: 5,
    reconnectPeriod: 0,
    customHandleAcks: (_topic, _payload, _packet, done) => done(0x80),
  })
  onTestFinished(() => worker.endAsync(true))
  await worker.subscribeAsync('$share/g/t', { qos: 1 })
  await worker.publishAsync('t', 'bad', { qos: 1 })
  const expected = [{ attempts: 1, reason: 'rejected', client: 'w', message: { payload: 'bad' } }]
  await until(async () => expect(await deadLettersOf(source)).toMatchObject(expected))

  const file = join(directory, 'backup')
  const flags = { timeout: 200, quiet: true } as const
  await createBackup(file, { api: source.addresses.api!, history: true, ...flags })
  for (let i = 0; i < 2; i++) await restore(file, { api: target.addresses.api!, onConflict: 'skip', ...flags })
  expect(await deadLettersOf(target)).toEqual(await deadLettersOf(source))
})
