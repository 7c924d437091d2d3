import type { Locator, Page } from 'playwright-core'
import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'
import { TOKEN } from '../demo-cluster.ts'
import { type Harness, MARKUP, untilToast } from '../harness.ts'

function rowOf(page: Page, table: string, link: string): Locator {
  const rows = page.getByRole('table', { name: table, exact: true }).getByRole('row')
  return rows.filter({ has: page.getByRole('link', { name: link, exact: true }) })
}

function button(scope: Page | Locator, name: string): Locator {
  return scope.getByRole('button', { name, exact: true })
}

export function clusterTests(harness: Harness): void {
  const { cluster } = harness

  test('rebalances clients and drains a node', async () => {
    const clients = await Promise.all(
      Array.from({ length: 9 }, (_, i) => cluster.connect(`crowd-${i}`, { tenant: 'cluster', node: 1 })),
    )
    const page = await harness.open('/cluster')
    const dialog = page.getByRole('dialog')
    await rowOf(page, 'Ranges by node', 'inbox-1').getByText('Leader', { exact: true }).waitFor()
    await page.getByText('the side with 2 of n1, n2, n3 serves all clients').waitFor()
    await harness.checkAccessibility(page)

    await button(page, 'Rebalance clients').click()
    await dialog.getByLabel('Allowed excess').fill('0')
    await button(dialog, 'Rebalance').click()
    await untilToast(page, /^Moving [1-9]\d* clients?$/)

    const n2 = rowOf(page, 'Nodes', 'n2')
    await button(n2, 'Drain').click()
    await button(dialog, 'Drain node').click()
    await page.getByText('All 3 nodes are up, but n2 is drained.').waitFor()
    await until(() => expect(clients.filter(({ connected }) => connected).length).toBe(0))
    await n2.getByRole('link').click()
    await page.getByText('It is safe to stop.').waitFor()
    const port = page.getByRole('table', { name: 'Listeners' }).getByRole('row', { name: /^tcp / })
    await port.getByText('closed').waitFor()
    const status = await runCli(['status', '--api', cluster.nodes[1]!.api], { env: { FLOCKMQ_API_TOKEN: TOKEN } })
    expect(status.stdout).toMatch(/^ {2}closed +tcp /m)
    await button(page, 'Cancel drain').click()
    await port.getByText('listening').waitFor()
    await button(page, 'Drain').waitFor()
  })

  test('with five nodes, says why two lead nothing, and the ranges fit 1,366 pixels', async () => {
    const page = await harness.open('/cluster', { width: 1366 })
    await page.route('**/api/v1/overview', async (route) => {
      const response = await route.fetch()
      const json = await response.json()
      for (const name of ['n4', 'n5']) json.nodes.push({ ...json.nodes[0], id: name, name, self: false })
      json.balancing.notLeading = [{ nodes: ['n4', 'n5'], cause: 'spare', message: `${MARKUP} leads no range` }]
      await route.fulfill({ response, json })
    })
    await page.route('**/api/v1/ranges?*', async (route) => {
      const response = await route.fetch()
      const json = await response.json()
      const [{ replicas }] = json.ranges
      for (const id of ['n4', 'n5']) replicas.push({ ...replicas[0], id, node: id, kind: 'learner', role: 'learner' })
      await route.fulfill({ response, json })
    })
    await page.getByText(`${MARKUP} leads no range`).waitFor()
    const table = page.getByRole('table', { name: 'Ranges by node' })
    await table.locator('td:nth-child(6) .cluster-replica').waitFor()
    expect(await table.evaluate(({ parentElement: box }) => box!.scrollWidth - box!.clientWidth)).toBe(0)
    await page.unrouteAll({ behavior: 'ignoreErrors' })
  })

  test('offers no actions to a reader, and shows an unknown range id as text', async () => {
    const token = await cluster.createToken('cluster-reader', 'read')
    const page = await harness.open('/cluster/ranges/inbox-1', { token, width: 390, colorScheme: 'dark' })
    await rowOf(page, 'Replicas', 'n1').waitFor()
    expect(await page.getByRole('main').getByRole('button').count()).toBe(0)
    harness.allowFailedRequest(/404.*\/ranges\//)
    await page.goto(page.url().replace('inbox-1', encodeURIComponent(`${MARKUP}\u0007`)))
    await page.getByRole('alert').getByText(MARKUP).waitFor()
    expect(await page.getByRole('heading', { level: 1 }).textContent()).toBe(`${MARKUP}\\u0007`)
  })

  test('names a slow node and the cause', async () => {
    const message =
      'n2 is slow (network): its round trips take up to 310 ms, and those between its peers 2 ms. It serves no clients until it has recovered'
    // A real demotion takes half a minute, so the tab gets the overview that one produces.
    const real = await cluster.api<{ nodes: { id: string; name: string }[] }>('GET', '/overview')
    const nodes = real.nodes.map((node) => {
      if (node.name !== 'n2') return node
      const slow = { id: node.id, name: node.name, cause: 'network', stage: 'withdrawn', message }
      return { ...node, slow, connections: 0, health: { ready: false, reasons: [{ part: 'slow', message }] } }
    })
    const page = await harness.open('/cluster')
    await page.route('**/api/v1/overview', (route) =>
      route.fulfill({ json: { ...real, nodes, level: 'degraded', sentence: message } }),
    )
    await page.getByRole('region', { name: 'Cluster health' }).getByText(message).waitFor()
    const n2 = rowOf(page, 'Nodes', 'n2')
    await n2.getByText('Slow', { exact: true }).waitFor()
    await n2.getByRole('link').click()
    await page.getByRole('heading', { level: 1 }).getByText('Slow', { exact: true }).waitFor()
    expect(await page.getByText(message).count()).toBe(1)
    await harness.checkAccessibility(page)
  })

  test('names a setting that differs between nodes', { tags: 'long' }, async () => {
    const real = await cluster.api<object>('GET', '/overview')
    const message = 'retain.replicas is 3 on n1, n2; 1 on n3: configure the same value on every node'
    const origin = { source: 'file', origin: 'n1', differing: ['n3'] }
    const stored = [{ key: 'inbox.replicas', value: '5', ...origin, waitsFor: ['n2'], message: 'It waits for n2' }]
    const settings = {
      stored,
      storedCount: 1,
      differing: 1,
      differences: [{ key: 'retain.replicas', values: [], message }],
    }
    const page = await harness.open('/cluster')
    await page.route('**/api/v1/overview', (route) => route.fulfill({ json: { ...real, settings } }))
    expect(await page.locator('.notice', { hasText: message }).textContent()).toContain('differ in 1 setting.')
    expect(await page.locator('.notice', { hasText: 'It waits for n2' }).count()).toBe(1)
    expect(await page.getByRole('table', { name: 'Configuration in force' }).textContent()).toContain('file of n1')
    await harness.checkAccessibility(page)
  })

  test('marks a killed node and its replicas, and recovers when the node restarts', async () => {
    const { api } = cluster.nodes[2]!
    const page = await harness.open('/cluster')
    const replicasOnN3 = page.getByRole('table', { name: 'Ranges by node' }).locator('td:nth-child(4)')
    const orphan = await harness.open('/overview', { base: api })
    await orphan.getByRole('img', { name: 'Messages per second', exact: true }).waitFor()
    const { ranges } = await cluster.api<{ ranges: { leader: { node: string } | null }[] }>('GET', '/ranges')
    if (!ranges.some(({ leader }) => leader?.node === 'n3')) {
      await cluster.api('POST', '/ranges/retain-1/transfer', { to: 'n3' })
    }
    await replicasOnN3.getByText('Leader').first().waitFor()

    harness.allowFailedRequest(new RegExp(`net::ERR_\\w+ ${api}/`))
    await cluster.kill(2)
    await page.getByText('2 of 3 nodes are up: n3 is unreachable.').waitFor()
    await rowOf(page, 'Nodes', 'n3').getByText('Unreachable').waitFor()
    await until(async () => expect(new Set(await replicasOnN3.allTextContents())).toEqual(new Set(['Down'])))
    await page.getByText('Tolerates no node failure').waitFor()
    await page
      .getByRole('list', { name: 'Moves' })
      .getByText(/leader moved from n3|n[12] elected/)
      .first()
      .waitFor()
    await orphan.getByText('Last known state').waitFor()
    await until(async () =>
      expect(await cluster.api('GET', '/history?seconds=60')).toMatchObject({ silent: [{ node: 'n3' }] }),
    )

    // The restarted node serves its API before it has reached the other nodes.
    harness.allowFailedRequest(new RegExp(`status of 50[34] .* ${api}/`))
    await Promise.all([harness.checkAccessibility(page), cluster.restart(2)])
    for (const tab of [page, orphan]) await tab.getByRole('heading', { name: 'Healthy' }).waitFor()
  })

  // This test comes last, because it turns a balancer off.
  test('transfers a leadership, and decommissions a node only after its name is typed', async () => {
    // The replicas then stay on the node, so the decommission cannot finish before it is cancelled.
    await cluster.api('PUT', '/balancers/rules/enabled.decommission', { value: false })
    const page = await harness.open('/cluster/ranges/retain-1')
    const dialog = page.getByRole('dialog')
    await button(rowOf(page, 'Replicas', 'n1').or(rowOf(page, 'Replicas', 'n2')), 'Make leader')
      .first()
      .click()
    await button(dialog, 'Transfer leadership').click()
    await untilToast(page, /./)
    await rowOf(page, 'Replicas', 'n2').getByRole('link').click()

    await button(page, 'Decommission').click()
    const name = dialog.getByLabel('Type n2 to confirm')
    await name.waitFor()
    expect(await button(dialog, 'Decommission node').isDisabled()).toBe(true)
    await name.fill('n2')
    await harness.checkAccessibility(page)
    await button(dialog, 'Decommission node').click()
    await button(page, 'Cancel decommission').click()
    await button(page, 'Decommission').waitFor()
    expect(await cluster.api('GET', '/decommission/n2')).toMatchObject({ state: 'member' })
  })
}
