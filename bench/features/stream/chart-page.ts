/** Times the console's chart inside the page, until the first frame that shows all of a topic's messages. */
import type { Browser, Page } from 'playwright-core'
import { newTab } from '../../../test/modules/console/browser.ts'

export interface ChartView {
  /** `http://127.0.0.1:...` */
  api: string
  topic: string
  fields: string
  /** The start of the range, in whole minutes. It has no end, so the chart continues live. */
  fromMs: number
  /** The messages in that range. */
  messages: number
}

const WAIT_MS = 60_000

/** Opens the chart's link in a new tab with an empty cache. Returns the ms since the navigation began. */
export function timeLink(browser: Browser, view: ChartView): Promise<number> {
  return withChart(browser, view, view.fromMs, (page) => read(page, 'drawnMs'))
}

/** Shows a short range that begins at `recentMs`, and then chooses the whole one. Returns the ms since that choice. */
export function timeChoice(browser: Browser, view: ChartView, recentMs: number): Promise<number> {
  return withChart(browser, view, recentMs, async (page) => {
    await page.locator('.history[aria-busy=false][data-messages]').waitFor()
    await page.evaluate(`addEventListener('input', () => { window.chosenMs ??= performance.now() }, true)`)
    await page.getByLabel('From', { exact: true }).fill(new Date(view.fromMs).toISOString().slice(0, 16))
    return (await read(page, 'drawnMs')) - (await read(page, 'chosenMs'))
  })
}

async function withChart(
  browser: Browser,
  { api, topic, fields, messages }: ChartView,
  fromMs: number,
  measure: (page: Page) => Promise<number>,
): Promise<number> {
  const page = await newTab(browser, null, {})
  try {
    page.setDefaultTimeout(WAIT_MS)
    // A timer that is set in an animation frame runs after that frame has been painted.
    await page.addInitScript(`new MutationObserver((_, observer) => {
      if (document.querySelector('.history[aria-busy=false][data-messages="${messages}"] canvas') === null) return
      observer.disconnect()
      requestAnimationFrame(() => setTimeout(() => { window.drawnMs = performance.now() }))
    }).observe(document, { subtree: true, childList: true, attributes: true })`)
    const query = new URLSearchParams({
      topic,
      fields,
      range: 'custom',
      from: new Date(fromMs).toISOString(),
      tz: 'UTC',
    })
    await page.goto(`${api}/console/#/topics?${query}`)
    return await measure(page)
  } finally {
    await page.close()
  }
}

async function read(page: Page, name: 'drawnMs' | 'chosenMs'): Promise<number> {
  const handle = await page.waitForFunction((key) => Reflect.get(globalThis, key) as number, name, { polling: 100 })
  return await handle.jsonValue()
}
