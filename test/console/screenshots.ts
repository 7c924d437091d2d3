/** `npm run console:screenshots -- CONSOLE_URL DIRECTORY ROUTE...`: saves views of the demo, light and dark, wide and narrow. */
import { join } from 'node:path'
import { launchBrowser, newTab } from './browser.ts'
import { TOKEN } from './demo-cluster.ts'

const SETTLE_MS = 1500

const [url, directory, ...routes] = process.argv.slice(2)
if (directory === undefined || routes.length === 0) {
  console.error('Usage: npm run console:screenshots -- http://127.0.0.1:PORT/console/ DIRECTORY /overview /clients ...')
  process.exit(2)
}
const browser = await launchBrowser()
const page = await newTab(browser, TOKEN, {})
page.on('pageerror', (error) => console.error(error))
page.on('console', (message) => console.error(message.text()))
for (const route of routes) {
  await page.goto(`${url}#${route}`)
  await page.locator('h1:not(.sr-only)').waitFor()
  await page.locator('.loading').first().waitFor({ state: 'detached' })
  await page.waitForTimeout(SETTLE_MS)
  for (const [width, height] of [
    [1440, 900],
    [390, 844],
  ] as const) {
    await page.setViewportSize({ width, height })
    for (const colorScheme of ['light', 'dark'] as const) {
      await page.emulateMedia({ colorScheme })
      await page.waitForTimeout(200)
      const path = join(directory, `${route.slice(1).replaceAll(/\W+/g, '-')}-${width}-${colorScheme}.png`)
      await page.screenshot({ path, fullPage: true })
      console.log(path)
    }
  }
}
await browser.close()
