/** Reads the manual's commands for backups and recovery, and plays the device that they must not lose. */
import { readFileSync } from 'node:fs'
import { connectAsync, type IClientOptions } from 'mqtt'
import { expect } from 'vitest'
import { hashPassword } from '../../src/auth/password.ts'
import { blocksOf } from '../docs/run-page.ts'
import { repeatIfAllowed } from '../support/repeat.ts'
import { until } from '../support/wait.ts'
import { unlessClosed } from './unless-closed.ts'

export const LOGIN = { username: 'alice', password: 'secret', protocolVersion: 5, reconnectPeriod: 0 } as const
const DEVICE = { clientId: 'device', clean: false, properties: { sessionExpiryInterval: 86_400 } }

/** Returns the code blocks under a heading. */
export function stepsOf(heading: string): string[] {
  const pages = [
    'docs/operations/backup.md',
    'docs/repair/disaster-recovery.md',
    'docs/operations/kubernetes.md',
    'docs/operations/deployment.md',
  ]
  const sections = pages.flatMap((page) => readFileSync(page, 'utf8').split(/^#+ /m))
  return blocksOf(sections.find((text) => text.startsWith(`${heading}\n`))!).map(({ content }) => content)
}

/** Fills in the newest backup of a cluster from the output of `flockmq backup list`, as the runbook instructs. */
export function withBackupOf(cluster: string, listed: string, step: string): string {
  const row = listed.split('\n').find((line) => line.includes(` ${cluster} `))
  expect(row, listed).toBeDefined()
  return step.replace(/^BACKUP=.*/, `BACKUP=${row!.split(' ')[0]}`)
}

export async function usersFile(): Promise<string> {
  return JSON.stringify({ users: [{ name: LOGIN.username, password: await hashPassword(LOGIN.password) }] })
}

export async function connect(url: string, options: IClientOptions = DEVICE) {
  return (await connectAsync(url, { ...LOGIN, ...options }, false)).on('error', () => {})
}

/** Leaves the device offline with a subscription. */
export async function subscribeDevice(url: string): Promise<void> {
  await repeatIfAllowed(async () => {
    const device = await connect(url)
    await device.subscribeAsync('orders/#', { qos: 1 }).finally(() => device.endAsync())
  }, ['DISCONNECTED'])
}

export async function order(url: string, text: string): Promise<void> {
  await repeatIfAllowed(async () => {
    const client = await connect(url, {})
    await unlessClosed(client, client.publishAsync('orders/new', text, { qos: 1 })).finally(() => client.end(true))
  }, ['DISCONNECTED'])
}

/** Connects the device without subscribing, and waits for its queued messages. */
export async function expectOrders(url: string, orders: readonly string[]): Promise<void> {
  const received = new Set<string>()
  const customHandleAcks: IClientOptions['customHandleAcks'] = (_topic, payload, _packet, done) => {
    received.add(String(payload))
    done(0)
  }
  const device = await repeatIfAllowed(() => connect(url, { ...DEVICE, customHandleAcks }), ['DISCONNECTED'])
  await until(() => expect([...received]).toEqual(orders)).finally(() => device.endAsync())
}
