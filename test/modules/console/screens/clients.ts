import { once } from 'node:events'
import type { Page } from 'playwright-core'
import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { type Harness, MARKUP, publishUntilShown } from '../harness.ts'

const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 600 } }
/** A client id with markup and a right-to-left override, and how the console shows it. */
const HOSTILE = `${MARKUP}\u202e`
const SHOWN = `${MARKUP}\\u202E`

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })
const confirm = (page: Page, name: string) =>
  page.getByRole('dialog').getByRole('button', { name, exact: true }).click()
const openTab = (page: Page, name: string) =>
  page.getByRole('navigation', { name: 'Client' }).getByRole('link', { name }).click()

export function clientsTests(harness: Harness): void {
  const { cluster } = harness

  test('searches and ranks sessions, and shows a queue only to roles that may read it', async () => {
    const tenant = 'client-list'
    const [publisher, away] = await Promise.all([
      cluster.connect('pump-1', { tenant, node: 2 }),
      cluster.connect(HOSTILE, { tenant, node: 1, ...PERSISTENT }),
    ])
    await away.subscribeAsync('alarms/#', { qos: 1 })
    await away.endAsync()
    await publisher.publishAsync(`alarms/${MARKUP}\u200b`, `<script>alert(2)</script>\u0007`, { qos: 1 })

    const page = await harness.open(`/clients?tenant=${tenant}`)
    const listed = () => page.locator('tbody td:first-child').allTextContents()
    await until(async () => expect(await listed()).toEqual([SHOWN, 'pump-1']))
    await harness.checkAccessibility(page)
    await page.getByRole('searchbox', { name: 'Search clients' }).fill('UMP')
    await until(async () => expect(await listed()).toEqual(['pump-1']))
    await page.getByLabel('State').selectOption('offline')
    await button(page, 'Show all clients').click()
    await button(page, 'Backlog').click()
    await until(async () => expect(await listed()).toEqual([SHOWN]))
    expect(page.url()).toContain('sort=backlog')

    await page.getByRole('link', { name: SHOWN }).click()
    await page.getByRole('heading', { name: SHOWN, level: 1 }).waitFor()
    await page.getByText('The client sent DISCONNECT').waitFor()
    await openTab(page, 'Queue')
    await page.getByRole('cell', { name: `alarms/${MARKUP}\\u200B` }).waitFor()
    await button(page, 'View').click()
    await page.getByRole('dialog').getByText('<script>alert(2)</script>\\u0007').waitFor()
    await page.keyboard.press('Escape')

    const token = await cluster.createToken('client-reader', 'read', tenant)
    const reader = await harness.open(page.url().split('#')[1]!, { token, width: 390, colorScheme: 'dark' })
    await reader.getByRole('cell', { name: `alarms/${MARKUP}\\u200B` }).waitFor()
    expect(await reader.locator('main').textContent()).not.toMatch(/alert\(2\)|Delete session|Trace/)
    await harness.checkAccessibility(reader)

    // Both tabs poll the queue until they learn that the session is gone.
    harness.allowFailedRequest(/404.*\/messages\?/)
    await button(page, 'Delete session').click()
    await confirm(page, 'Delete session')
    await page.getByText('no session is stored').waitFor()
  })

  test('shows when clients were last seen, with presence also those without a session', async () => {
    const tenant = 'client-presence'
    const page = await harness.open(`/clients?tenant=${tenant}&view=presence`)
    await page.getByText('Presence is off').waitFor()
    await cluster.api('PUT', `/tenants/${tenant}/settings`, { settings: { presence: true } })
    await until(async () =>
      expect(await cluster.api('GET', `/tenants/${tenant}/presence`)).toMatchObject({ clients: [] }),
    )
    const [gone] = await Promise.all([cluster.connect(HOSTILE, { tenant }), cluster.connect('pump-1', { tenant })])
    await gone.endAsync()

    const lists = page.getByRole('navigation', { name: 'Client lists' })
    await lists.getByRole('link', { name: 'Sessions' }).click()
    await page.getByRole('columnheader', { name: 'Last seen' }).waitFor()
    await page.getByRole('row', { name: /pump-1.*Now/ }).waitFor()
    await lists.getByRole('link', { name: 'Presence' }).click()
    await page.getByRole('row', { name: /Offline \d+ (s|min) The client sent DISCONNECT/ }).waitFor()
    await harness.checkAccessibility(page)
    const listed = () => page.locator('tbody td:first-child').allTextContents()
    await until(async () => expect(await listed()).toEqual([SHOWN, 'pump-1']))
    await page.getByLabel('State').selectOption('offline')
    await until(async () => expect(await listed()).toEqual([SHOWN]))
    await page.getByRole('link', { name: SHOWN }).click()
    await page.getByText(/Last seen .*The client sent DISCONNECT/).waitFor()
  })

  test('sorts offline clients by their time, whatever the clock of the browser, and points to the pattern', async () => {
    const tenant = 'client-fleet'
    const path = `/tenants/${tenant}/presence`
    await cluster.api('PUT', `/tenants/${tenant}/settings`, { settings: { presence: true } })
    await until(async () => expect(await cluster.api('GET', path)).toMatchObject({ clients: [] }))
    await cluster.connect('meter-3', { tenant })
    for (const id of ['meter-2', 'script', 'meter-1']) {
      await (await cluster.connect(id, { tenant })).endAsync()
      await until(async () => expect(await cluster.api('GET', `${path}/${id}`)).toMatchObject({ online: false }))
    }
    const token = await cluster.createToken('fleet-reader', 'read', tenant)
    const page = await harness.open('/overview', { token, width: 390, colorScheme: 'dark' })
    await page.clock.setFixedTime(Date.now() + 400 * 86_400_000)
    await page.getByRole('link', { name: 'Online 1' }).waitFor()
    await harness.checkAccessibility(page)
    await page.getByRole('link', { name: 'Offline 3' }).click()
    const listed = () => page.locator('tbody td:first-child').allTextContents()
    await until(async () => expect(await listed()).toEqual(['meter-2', 'script', 'meter-1']))
    await page.getByRole('row', { name: /^script \d+ (s|min) The client sent DISCONNECT$/ }).waitFor()
    await page.getByText('one-off clients fill the list').waitFor()
    await harness.checkAccessibility(page)
    await button(page, 'Offline for').click()
    await until(async () => expect(await listed()).toEqual(['meter-1', 'script', 'meter-2']))
    await page.getByLabel('Start of the client id').fill('meter')
    await until(async () => expect(await listed()).toEqual(['meter-1', 'meter-2']))

    await cluster.api('PUT', `/tenants/${tenant}/settings`, { settings: { presenceClientIds: ['meter-*'] } })
    const operator = await harness.open('/overview')
    const fleet = operator.getByRole('region', { name: 'Presence' })
    await operator.getByLabel('Traffic of').click()
    await operator.getByRole('dialog').getByRole('button', { name: tenant, exact: true }).click()
    await fleet.getByRole('link', { name: 'Offline 2' }).waitFor()
    await harness.checkAccessibility(operator)
    await fleet.getByRole('link', { name: 'Online 1' }).click()
    await operator.getByRole('row', { name: /^meter-3 Online \d+ (s|min)/ }).waitFor()
    await operator.getByText('limits presence to meter-*').waitFor()
    await operator.getByRole('link', { name: 'presenceClientIds' }).click()
    await until(async () => expect(await operator.getByLabel('presenceClientIds').first().inputValue()).toBe('meter-*'))
  })

  test("shows a client's message counts and will, and the will's payload only to roles that may read it", async () => {
    const tenant = 'client-will'
    const will = { topic: `gone/${MARKUP}`, payload: Buffer.from('last words'), qos: 1, retain: true } as const
    const [token, client, remote] = await Promise.all([
      cluster.createToken('will-reader', 'read', tenant),
      cluster.connect('meter', { tenant, node: 1, will }),
      cluster.connect('remote', {
        tenant,
        node: 2,
        ...PERSISTENT,
        will: { ...will, properties: { willDelayInterval: 300 } },
      }),
    ])
    await client.subscribeAsync('echo', { qos: 1 })
    for (const qos of [0, 0, 1] as const) await client.publishAsync('echo', 'x', { qos })
    for (const qos of [0, 1] as const) await remote.publishAsync('echo', 'x', { qos })

    const page = await harness.open(`/clients/meter/will?tenant=${tenant}`)
    await page
      .locator('.stat', { hasText: 'Received from it' })
      .getByText(/^3 messages/)
      .waitFor()
    await page
      .locator('.stat', { hasText: 'Sent to it' })
      .getByText(/^5 messages/)
      .waitFor()
    await page.getByText('last words').waitFor()
    await page.getByText(will.topic).waitFor()
    await harness.checkAccessibility(page)

    const path = `/tenants/${tenant}/sessions/remote/will`
    remote.stream.destroy()
    await until(async () =>
      expect(await cluster.api('GET', path)).toMatchObject({ will: { delaySeconds: 300, dueAt: expect.any(String) } }),
    )
    const read = (query: string) =>
      fetch(`${cluster.nodes[0]!.api}/api/v1${path}${query}`, { headers: { authorization: `Bearer ${token}` } })
    expect((await read('?payload=true')).status).toBe(403)
    const shown = await (await read('')).text()
    expect(shown).toContain('"bytes":10')
    expect(shown).not.toContain('payload')
    expect(await cluster.api('GET', `/tenants/${tenant}/sessions/absent/will`)).toEqual({ known: true, will: null })
  })

  test('edits subscriptions, traces, disconnects and bans a client', async () => {
    const tenant = 'client-page'
    const client = await cluster.connect('valve/1', { tenant, node: 1, ...PERSISTENT })
    const page = await harness.open(`/clients/valve%2F1?tenant=${tenant}`)
    const subscriptions = () => cluster.api('GET', `/tenants/${tenant}/sessions/valve%2F1/subscriptions`)

    await button(page, 'Add subscription').click()
    await page.getByLabel('Topic filter').fill(`${MARKUP}/#`)
    await confirm(page, 'Save')
    await button(page, 'Edit subscription').click()
    await page.getByRole('dialog').getByLabel('QoS').selectOption('2')
    await confirm(page, 'Save')
    await until(async () =>
      expect(await subscriptions()).toMatchObject({ subscriptions: [{ filter: `${MARKUP}/#`, qos: 2 }] }),
    )
    await button(page, 'Remove subscription').click()
    await confirm(page, 'Remove')
    await page.getByText('No subscriptions').waitFor()

    await openTab(page, 'Trace')
    await button(page, 'Start trace').click()
    await page.getByText('Waiting for events').waitFor()
    await publishUntilShown(
      () => client.publishAsync(`state/${MARKUP}`, 'open', { qos: 1 }),
      page.getByRole('row', { name: /publish\.acknowledged.*state\/<img/ }),
    )
    await harness.checkAccessibility(page)
    await button(page, 'Stop trace').click()
    await button(page, 'Start trace').waitFor()

    await openTab(page, 'Events')
    await button(page, 'Disconnect').click()
    expect(client.connected).toBe(true)
    const closed = once(client as never, 'close')
    await confirm(page, 'Disconnect')
    await closed
    await page.getByRole('row', { name: /client\.disconnected.*Disconnected by an administrator/ }).waitFor()

    await button(page, 'Ban').click()
    await page.getByLabel('Reason').fill('Stolen')
    await confirm(page, 'Ban')
    await until(async () =>
      expect(await cluster.api('GET', `/tenants/${tenant}/bans`)).toMatchObject({
        bans: [{ kind: 'client', value: 'valve/1', reason: 'Stolen', expiresMs: expect.any(Number) }],
      }),
    )
  })
}
