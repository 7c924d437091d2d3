/** Starts in-process brokers with bridges, and Mosquitto, for the duration of one test. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import { type Broker, type BrokerConfig, type ReceivedMessage, startBroker } from '../../../../src/index.ts'
import { startMosquitto } from '../../../support/mosquitto.ts'

export const RETRY = { delayMsMin: 10, delayMsMax: 50 }

export function scratchDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-bridge-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  return directory
}

export async function brokerWith(bridges: Record<string, object>, config: BrokerConfig = {}): Promise<Broker> {
  const entries = Object.entries(bridges).map(([name, options]) => [name, { type: 'mqtt', retry: RETRY, ...options }])
  const broker = await startBroker({ log: { level: 'error' }, ...config, connectors: Object.fromEntries(entries) })
  onTestFinished(() => broker.stop())
  return broker
}

/** Returns the URL of a new Mosquitto broker. */
export async function mosquittoWith(lines: readonly string[] = []): Promise<string> {
  const mosquitto = await startMosquitto(scratchDirectory(), lines)
  onTestFinished(() => mosquitto.stop())
  return `mqtt://127.0.0.1:${mosquitto.port}`
}

export async function collect(broker: Broker, filter: string): Promise<ReceivedMessage[]> {
  const messages: ReceivedMessage[] = []
  await broker.subscribe(filter, (message) => messages.push(message))
  return messages
}
