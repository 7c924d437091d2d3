import { once } from 'node:events'
import { createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Page } from 'playwright-core'
import { expect, onTestFinished, test } from 'vitest'
import { startBroker } from '../../../support/broker.ts'
import { freePorts } from '../../../support/free-ports.ts'
import { TOKEN } from '../demo-cluster.ts'
import type { Harness } from '../harness.ts'

const screensOf = (page: Page) => page.getByRole('navigation', { name: 'Screens' }).getByRole('link')
const heading = (page: Page, name: string) => page.getByRole('heading', { name, level: 1 })

/** Starts a reverse proxy that serves `target` under /ops/mqtt, and returns that URL. */
async function startProxy(target: string): Promise<string> {
  const prefix = '/ops/mqtt'
  const proxy = createServer((incoming, outgoing) => {
    const { url = '', method, headers } = incoming
    if (!url.startsWith(`${prefix}/`)) return void outgoing.writeHead(404).end()
    const forwarded = request(target + url.slice(prefix.length), { method, headers }, (response) => {
      response.pipe(outgoing.writeHead(response.statusCode!, response.headers))
    })
    incoming.pipe(forwarded.on('error', () => outgoing.destroy()))
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => proxy.close().closeAllConnections())
  return `http://127.0.0.1:${(proxy.address() as AddressInfo).port}${prefix}`
}

export function shellTests(harness: Harness): void {
  test('signs in and out by keyboard under a proxy sub-path, and keeps the requested view', async () => {
    harness.allowFailedRequest(/401.*whoami/)
    const base = await startProxy(harness.cluster.nodes[0]!.api)
    const page = await harness.open('/clients?tenant=shell', { token: null, base, colorScheme: 'dark' })
    const urls: string[] = []
    page.on('request', (sent) => urls.push(sent.url()))
    const signIn = async (token: string) => {
      await page.locator('input:focus').waitFor()
      await page.keyboard.insertText(token)
      await page.keyboard.press('Enter')
    }
    await signIn('wrong')
    await page.getByRole('alert').getByText('Invalid token').waitFor()
    await harness.checkAccessibility(page)
    await signIn(TOKEN)
    await heading(page, 'Clients').waitFor()
    await page.getByRole('button', { name: 'Tenant: shell' }).waitFor()
    await page.goto(`${base}/`)
    await heading(page, 'Overview').waitFor()
    expect(page.url()).toBe(`${base}/console/`)
    expect(urls.filter((url) => url.includes(TOKEN))).toEqual([])
    expect(await page.evaluate('JSON.stringify(localStorage) + document.cookie')).not.toContain(TOKEN)
    await page.getByRole('button', { name: 'Sign out' }).press('Enter')
    await heading(page, 'Sign in').waitFor()
    expect(await page.evaluate('JSON.stringify(sessionStorage)')).not.toContain(TOKEN)
  })

  test("shows only what a tenant's token allows, and signs out when the token is deleted", async () => {
    const token = await harness.cluster.createToken('viewer', 'read', 'shell')
    const page = await harness.open('/clients?tenant=other', { token })
    await heading(page, 'Clients').waitFor()
    const offered = await screensOf(page).allTextContents()
    expect(offered).toContain('Topics')
    expect(offered.filter((name) => ['Cluster', 'Backup'].includes(name))).toEqual([])
    expect(await page.locator('.tenant-selector').textContent()).toBe('Tenant shell')
    await page.evaluate("location.hash = '/cluster'")
    await page.getByText('Your token does not allow this screen').waitFor()
    harness.allowFailedRequest(/401/)
    await harness.cluster.api('DELETE', '/tenants/shell/tokens/viewer')
    // The periodic check of the token may already have replaced the navigation with the sign-in screen.
    await page.evaluate("location.hash = '/clients'")
    await page.getByRole('alert').getByText('it was deleted').waitFor()
  })

  test('has a menu, a tenant selector and a theme switch on a phone', async () => {
    const page = await harness.open('/no-such%page', { width: 390 })
    await heading(page, 'Not found').waitFor()
    await page.getByRole('button', { name: 'Menu' }).click()
    await page.getByRole('button', { name: 'Use the dark theme' }).click()
    expect(await page.locator('html').getAttribute('data-theme')).toBe('dark')
    await harness.checkAccessibility(page)
    await screensOf(page).getByText('Clients').click()
    await page.getByRole('button', { name: 'Tenant: default' }).click()
    await page.getByRole('dialog').getByLabel('Name').fill('unlisted')
    await page.keyboard.press('Enter')
    await page.waitForURL(/#\/clients\?tenant=unlisted$/)
    await page.goBack()
    await page.getByRole('button', { name: 'Tenant: default' }).waitFor()
  })

  test('opens directly on loopback without a token, and recovers when its node restarts', {
    tags: 'long',
  }, async () => {
    const set = [`api.port=${(await freePorts(1))[0]}`]
    let broker = await startBroker({ set })
    onTestFinished(() => broker.stop())
    const page = await harness.open('/clients', { token: null, base: broker.api })
    await page.getByText('Local access').waitFor()
    harness.allowFailedRequest(/ERR_CONNECTION|ERR_EMPTY_RESPONSE|503/)
    await broker.stop()
    const banner = page.getByText('This node does not respond.')
    await banner.waitFor()
    broker = await startBroker({ set })
    await banner.waitFor({ state: 'detached' })
    await page.getByText('Stale data.').first().waitFor({ state: 'detached' })
  })
}
