import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { type Harness, MARKUP } from '../harness.ts'

export function overviewTests(harness: Harness): void {
  const { cluster } = harness

  test("shows the cluster's health to an operator, and only its own traffic to a tenant", async () => {
    const tenant = 'overview'
    const token = await cluster.createToken('overview-reader', 'read', tenant)
    const [publisher, subscriber] = await Promise.all([
      cluster.connect('publisher', { tenant, node: 1 }),
      cluster.connect('small', { tenant, node: 2, properties: { maximumPacketSize: 200 } }),
    ])
    const sleeper = await cluster.connect('sleeper', {
      tenant,
      clean: false,
      properties: { sessionExpiryInterval: 600 },
    })
    await sleeper.subscribeAsync('news', { qos: 1 })
    await sleeper.endAsync()
    await until(async () =>
      expect(await cluster.api('GET', `/tenants/${tenant}/sessions/sleeper`)).toMatchObject({ state: 'offline' }),
    )
    await publisher.publishAsync('news', 'not queued')
    await subscriber.subscribeAsync('big', { qos: 1 })
    await publisher.publishAsync('big', Buffer.alloc(1_000), { qos: 1 })

    const page = await harness.open('/overview', { colorScheme: 'dark' })
    const health = page.getByRole('region', { name: 'Cluster health' })
    await health.getByText('All 3 nodes are up and all data is available.').waitFor()
    await health.getByText('Tolerates 1 node failure').waitFor()
    await until(async () => expect(await page.locator('.chart canvas').count()).toBe(6))
    await page.getByRole('button', { name: '5 min', exact: true }).click()
    expect(page.url()).toContain('span=5m')
    await harness.checkAccessibility(page)

    const own = await harness.open('/', { token, width: 390 })
    await own.getByText('Traffic of the tenant overview').waitFor()
    await own.locator('.chart-legend', { hasText: 'too-large' }).waitFor()
    await own.locator('.chart-legend', { hasText: 'Connected 2' }).waitFor()
    await own.getByText('Not counted: 1 QoS 0 message for offline sessions').waitFor()
    await own.getByText('1 in this span').waitFor()
    await own.getByText('Presence is off. To count offline and online clients').waitFor()
    expect(await own.getByRole('region', { name: 'Cluster health' }).count()).toBe(0)
    await harness.checkAccessibility(own)
    for (const path of ['/overview', '/history', '/tenants/default/history']) {
      const headers = { authorization: `Bearer ${token}` }
      expect((await fetch(`${cluster.nodes[0]!.api}/api/v1${path}`, { headers })).status, path).toBe(403)
    }

    harness.allowFailedRequest(/400.*\/(history|settings|queue-problems|connectors|space)/)
    await page.goto(page.url().replace(/#.*/, `#/overview?of=${encodeURIComponent(`${MARKUP}\u202e`)}`))
    await page.getByRole('alert').getByText('Could not load this.').waitFor()
    expect(await page.getByLabel('Traffic of').textContent()).toBe(`${MARKUP}\\u202E`)
    await Promise.all([publisher.endAsync(), subscriber.endAsync()])
  })

  test('counts the clients of the largest tenants that have presence on, each on its own', async () => {
    const tenants = ['fleet-1', 'fleet-2', 'fleet-3', 'fleet-4']
    for (const [at, tenant] of tenants.entries()) {
      const counts = () => cluster.api('GET', `/tenants/${tenant}/presence-counts`)
      await cluster.api('PUT', `/tenants/${tenant}/settings`, { settings: { presence: true } })
      await until(async () => expect(await counts()).toMatchObject({ offline: 0 }))
      for (let i = 0; i < at; i++) await (await cluster.connect(`meter-${i}`, { tenant })).endAsync()
    }
    const retainedOf = async () => JSON.stringify(await cluster.api('GET', '/tenants'))
    await until(async () => expect(await retainedOf()).toMatch(/"fleet-4"[^}]*"retained":3/))
    const page = await harness.open('/overview')
    const fleets = page.getByRole('region', { name: 'Presence' })
    await fleets.getByText('Select a tenant above').waitFor()
    // The sizes of the tenants lack those of a stalled node until the page's next poll, 30 s later.
    await until(async () =>
      expect(await fleets.getByRole('heading').allTextContents()).toEqual(
        tenants.slice(1).map((name) => `Clients of ${name}`),
      ),
    )
    await fleets.getByRole('link', { name: 'Offline 2' }).click()
    await page.getByRole('row', { name: /^meter-1 Offline/ }).waitFor()
    expect(page.url()).toContain('tenant=fleet-3')
  })
}
