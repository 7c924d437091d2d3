/** The customers and the revocation in the fixtures of the releases that suspend, delete and bill tenants. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { NodeProcess } from '../support/node-process.ts'
import type { Command } from './administration.ts'
import { Client } from './client.ts'
import type { Installation } from './installation.ts'

export const CUSTOMERS = ['billed', 'unpaid', 'former']
export const SUSPENSION_REASON = 'unpaid invoice'
export const REVOKED = { commonName: 'stolen-sensor', reason: 'stolen' }
export const PRINTERS = { filter: '$share/printers/invoices/#', route: '/tenants/billed/declared-groups/printers' }
/** A tenant setting that the node has in its configuration, and that the cluster therefore stores. */
export const CONFIGURED = { key: 'tenants.billed.queueMessagesMax', value: 20_000 }

export const customerUser = (tenant: string) => ({ username: `${tenant}/app`, clean: true })

/**
 * Each customer publishes one retained message, which counts as its usage. `unpaid` is suspended, `former`
 * is deleted, and `billed` has a group that requires acknowledgements, with one job.
 */
export async function writeCustomers(node: NodeProcess, flockmq: Command): Promise<void> {
  await flockmq(['groups', 'create', 'printers', 'invoices/#', '--tenant', 'billed', '--require-acks'])
  for (const tenant of CUSTOMERS) {
    const client = await Client.connect(node.mqttPort, 'app', customerUser(tenant))
    await client.publish('invoices/1', `of ${tenant}`, { retain: true })
    await client.disconnect()
  }
  await flockmq(['tenants', 'suspend', 'unpaid', '--reason', SUSPENSION_REASON])
  await flockmq(['tenants', 'delete', 'former', '--yes'])
}

/** Revokes the certificate of a device. Its key and its CA are discarded. */
export async function writeRevocation(release: Installation, flockmq: Command): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), 'flockmq-revoked-'))
  const [ca, device] = [join(folder, 'ca.pem'), join(folder, 'device.pem')]
  try {
    await release.output(['certs', 'create-ca', '--devices', '--out', ca])
    await release.output(['certs', 'issue-device', REVOKED.commonName, '--ca', ca, '--out', device])
    await flockmq(['certs', 'revoke', device, '--reason', REVOKED.reason])
  } finally {
    rmSync(folder, { recursive: true })
  }
}
