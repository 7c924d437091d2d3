/** What the operator does in each kind of step, with the commands of the manual. */

import { randomBytes, X509Certificate } from 'node:crypto'
import { existsSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import type { DoctorReport } from '../../../src/features/doctor/report.ts'
import { DAY_MS, type Host } from '../../support/hosts.ts'
import { until } from '../../support/wait.ts'
import type { Kind } from './plan.ts'
import { command, FILTERS, QUEUE_LIMIT, type Site } from './site.ts'

/** Longer than the life of a node's certificate. */
const SHELF_DAYS = 900
const FILTERS_MAX = 32

export interface StepContext {
  site: Site
  order: readonly [Host, Host, Host]
  spare: Host
  /** Runs the check that follows each step. With `heedsWarnings`, it also applies the remedies of warnings. */
  check(heedsWarnings?: boolean): Promise<void>
}

export const STEPS: Record<Kind, (context: StepContext) => Promise<unknown>> = {
  restart: ({ order: [host] }) => restart(host),

  async 'power-cut'({ order: [first, second, last] }) {
    await powerOff([first, second, last])
    await boot([first, second])
    await first.ready()
    await last.boot()
  },

  renumber: ({ order: [host] }) => renumber([host]),

  'renumber-all': ({ order }) => renumber(order),

  async 'lose-disk'({ order: [host] }) {
    await host.wipe()
    await host.boot()
  },

  async rebuild({ order: [host] }) {
    await host.wipe()
    await renumber([host])
  },

  async reinvite({ site, order: [host, inviter] }) {
    await host.wipe('everything')
    host.renumber()
    // `invite` refuses the name of a node that is only suspect.
    await until(`${host.name} is dead`, async () => /\bdead\b/.test((await inviter.run('members')).stdout))
    await invite(site, host, inviter)
  },

  async retire({ site, order: [host, inviter, other], spare }) {
    await invite(site, spare, inviter)
    await spare.ready()
    await command(other, 'decommission', host.name)
    await host.wipe('everything')
    site.members = [inviter, other, spare]
    // Gossip may not know yet that the host is off.
    const { nodes } = JSON.parse((await other.run('doctor', '--json')).stdout) as DoctorReport
    if (nodes.some(({ name }) => name === host.name)) throw new Error(`doctor still counts ${host.name}`)
  },

  async 'add-filter'({ site: { settings }, order }) {
    const filters = settings[FILTERS]
    if (filters.length < FILTERS_MAX) filters.push(`site/${filters.length}/#`)
    for (const host of order.slice(0, 2)) await edit(host, FILTERS, filters)
  },

  async 'raise-limit'({ site: { settings }, order: [host] }) {
    settings[QUEUE_LIMIT] += 200
    await edit(host, QUEUE_LIMIT, settings[QUEUE_LIMIT])
  },

  async restore({ site, order: [host, ...others] }) {
    await restoreOnto(site, host)
    await site.rejoinEmpty(others)
  },

  async 'restore-beside'({ site, order: [host, ...others] }) {
    await restoreOnto(site, host)
    for (const other of others) site.outdated.add(other)
    await boot(others)
    await host.status(/^ready.*second cluster/s)
  },

  async 'rotate-secret'({ order }) {
    const [old, next] = [order[0].read('cluster-secret').trim(), newSecret()]
    for (const secrets of [`${old},${next}`, `${next},${old}`, next]) {
      for (const host of order) {
        host.write('cluster-secret', secrets)
        await restart(host)
        await host.ready()
      }
    }
  },

  async 'rotate-token'({ site: { office }, order }) {
    const [old, next] = [order[0].read('api-token').trim(), newSecret()]
    for (const tokens of [`${old},${next}`, next]) {
      for (const host of order) {
        host.write('api-token', tokens)
        await command(host, 'config', 'reload')
      }
    }
    office.write('old-token', old)
    for (const { name } of order) {
      const { code, stderr } = await office.run(
        'members',
        '--api',
        `https://${name}:8091`,
        '--ca',
        'tls-ca.pem',
        '--token-file',
        'old-token',
      )
      if (code === 0 || !/token/i.test(stderr)) throw new Error(`${name} does not refuse the old API token: ${stderr}`)
    }
  },

  async 'change-password'({ site: { devices }, order: [host] }) {
    const password = (await command(host, 'users', 'passwd', 'sensor', '--generate')).trim()
    for (const device of devices) if (device.user === 'sensor') device.isValid = false
    devices.push({ user: 'sensor', password, isValid: true })
  },

  async 'delete-admin'({ site: { devices }, order: [host] }) {
    const admin = devices.find(({ user }) => user === 'admin')!
    if (admin.isValid) await command(host, 'users', 'delete', 'admin')
    admin.isValid = false
  },

  async revoke({ site, order: [host] }) {
    const device = site.devices.find(({ password, isValid }) => password === undefined && isValid)!
    await command(host, 'certs', 'revoke', site.office.path(`${device.user}.pem`))
    device.isValid = false
    await site.issueDevice()
  },

  async 'add-ca'({ site, order: [host] }) {
    const ca = `${randomBytes(4).toString('hex')}-ca.pem`
    await site.office.ok('certs', 'create-ca', '--devices', '--out', ca)
    await site.issueDevice(ca)
    await site.trustDevices(host)
  },

  /** Stops shortly before the first certificate expires, where it must be renewed or reported, and then passes that day. */
  async age({ site, check }) {
    site.passDays(Math.max(0, Math.min(...site.members.map((host) => daysLeft(site, host.read('tls-cert.pem')))) - 5))
    await renewDevices(site)
    await check()
    site.passDays(10)
  },

  async shelve({ site, order }) {
    await powerOff(order)
    site.passDays(SHELF_DAYS)
    await renewDevices(site)
    await boot(order)
  },

  async 'outlive-ca'({ site }) {
    site.passDays(daysLeft(site, site.office.read('tls-ca.pem')) + 2)
  },

  'heed-warnings': ({ check }) => check(true),
}

async function restart(host: Host): Promise<void> {
  await host.stop()
  await host.boot()
}

async function powerOff(hosts: readonly Host[]): Promise<void> {
  await Promise.all(hosts.map((host) => host.powerOff()))
}

async function boot(hosts: readonly Host[]): Promise<void> {
  for (const host of hosts) await host.boot()
}

async function renumber(hosts: readonly Host[]): Promise<void> {
  await powerOff(hosts)
  for (const host of hosts) host.renumber()
  await boot(hosts)
}

async function edit(host: Host, key: string, value: unknown): Promise<void> {
  host.configure(key, value)
  await command(host, 'config', 'reload')
}

/** Copies the latest edits into a host's file, because a restored cluster follows its own files. */
async function keepEdits(site: Site, host: Host): Promise<void> {
  for (const [key, value] of Object.entries(site.settings)) {
    if (!isDeepStrictEqual(host.setting(key), value)) await edit(host, key, value)
  }
}

function invite({ office }: Site, host: Host, inviter: Host): Promise<void> {
  const key = existsSync(inviter.path('tls-ca-key.pem')) ? [] : ['--ca-key', office.path('tls-ca-key.pem')]
  return host.join(inviter, ...key)
}

/** Makes a backup, powers all members off, and restores it onto the emptied `host`. */
async function restoreOnto(site: Site, host: Host): Promise<void> {
  const backup = site.office.path(`${randomBytes(4).toString('hex')}.backup`)
  await keepEdits(site, host)
  await command(host, 'backup', backup)
  await powerOff(site.members)
  await host.wipe()
  await host.boot()
  await command(host, 'restore', backup)
}

/** Renews the revoked certificates too. They keep their keys, so they must stay revoked. */
async function renewDevices({ office, devices }: Site): Promise<void> {
  for (const { user, ca } of devices) if (ca) await office.ok('certs', 'renew', `${user}.pem`, '--ca', ca)
}

function daysLeft(site: Site, pem: string): number {
  return Math.floor((Date.parse(new X509Certificate(pem).validTo) - Date.now()) / DAY_MS) - site.days
}

function newSecret(): string {
  return randomBytes(24).toString('hex')
}
