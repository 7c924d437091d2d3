/**
 * `npm run console:screenshots` starts the demo and replaces the README's pictures in docs/.
 * With `-- CONSOLE_URL DIRECTORY ROUTE...` it saves views of a running demo instead, light and dark, wide and narrow.
 */
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { launchBrowser, newTab } from './browser.ts'
import { DemoCluster, TOKEN } from './demo-cluster.ts'
import { populate } from './demo-data.ts'

const SETTLE_MS = 1500
/** The Cluster screen shows message rates, which need some seconds of traffic. */
const TRAFFIC_MS = 10_000
const CHART = new URLSearchParams({
  topic: 'site/berlin/hall/state',
  compare: 'site/berlin/office/state',
  fields: 'temp,hum',
  range: '7d',
  tz: 'Europe/Berlin',
  wide: '1',
})

const [url, directory, ...routes] = process.argv.slice(2)
if (url !== undefined && routes.length === 0) {
  console.error(
    'Usage: npm run console:screenshots [-- http://127.0.0.1:PORT/console/ DIRECTORY /overview /clients ...]',
  )
  process.exit(2)
}
const browser = await launchBrowser()
try {
  const page = await newTab(browser, TOKEN, { locale: 'en-GB' })
  page.setDefaultTimeout(120_000)
  page.on('pageerror', (error) => console.error(error))
  page.on('console', (message) => console.error(message.text()))
  if (url === undefined) await saveReadmePictures(page)
  else for (const route of routes) await saveViews(page, route)
} finally {
  await browser.close()
}

async function saveReadmePictures(page: Page): Promise<void> {
  const cluster = new DemoCluster()
  let stopTraffic = () => {}
  try {
    await cluster.start()
    stopTraffic = await populate(cluster)
    const base = `${cluster.nodes[0]!.api}/console/`
    await open(page, `${base}#/topics?${CHART}`)
    // The picture ends above the table of statistics, so that it fits into the README's first screens.
    const chart = (await page.locator('.history[aria-busy=false][data-messages]').boundingBox())!
    const legend = (await page.locator('.history-legend').boundingBox())!
    await page.screenshot({ path: 'docs/chart.png', clip: { ...chart, height: legend.y + 1 - chart.y } })
    await page.waitForTimeout(TRAFFIC_MS)
    await open(page, `${base}#/cluster`)
    await page.screenshot({ path: 'docs/console.png' })
    console.log('docs/chart.png\ndocs/console.png')
  } finally {
    await page.close()
    stopTraffic()
    await cluster.stop()
  }
}

async function saveViews(page: Page, route: string): Promise<void> {
  await open(page, `${url}#${route}`)
  for (const [width, height] of [
    [1440, 900],
    [390, 844],
  ] as const) {
    await page.setViewportSize({ width, height })
    for (const colorScheme of ['light', 'dark'] as const) {
      await page.emulateMedia({ colorScheme })
      await page.waitForTimeout(200)
      const path = join(directory!, `${route.slice(1).replaceAll(/\W+/g, '-')}-${width}-${colorScheme}.png`)
      await page.screenshot({ path, fullPage: true })
      console.log(path)
    }
  }
}

async function open(page: Page, address: string): Promise<void> {
  await page.goto(address)
  await page.locator('h1:not(.sr-only)').waitFor()
  await page.locator('.loading').first().waitFor({ state: 'detached' })
  await page.waitForTimeout(SETTLE_MS)
}
