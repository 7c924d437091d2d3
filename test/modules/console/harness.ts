import axe from 'axe-core'
import type { Browser, BrowserContextOptions, Locator, Page } from 'playwright-core'
import { expect } from 'vitest'
import { until } from '../../support/wait.ts'
import { fetchOperations, ResponseSchemas } from '../api/response-schemas.ts'
import { launchBrowser, newTab } from './browser.ts'
import { DemoCluster, TOKEN } from './demo-cluster.ts'

/** Text that would run a script if a page treated it as markup. It is valid as a client id and as a topic level. */
export const MARKUP = '<img src=x onerror=alert(1)>'

/** Some data is polled only every 30 s, and a wait must outlast a poll that came too early. */
const WAIT_MS_MAX = 90_000

/** A toast disappears after 5 s, so a stalled test could miss it. This script records those that report a success. */
const RECORD_TOASTS = `{
  const shown = new Map()
  window.shownToasts = () => [...shown.values()]
  new MutationObserver(() => {
    for (const toast of document.querySelectorAll('.toast.tone-ok')) {
      if (!shown.has(toast) && toast.checkVisibility()) shown.set(toast, toast.textContent)
    }
  }).observe(document, { childList: true, subtree: true })
}`

/** Waits until the tab has shown a toast that reports a success with this text. */
export async function untilToast(page: Page, text: RegExp): Promise<void> {
  await until(async () =>
    expect(await page.evaluate<string[]>('shownToasts()')).toContainEqual(expect.stringMatching(text)),
  )
}

/** Publishes until the page shows a message. A stalled node misses the start of a sample or trace, and joins later. */
export async function publishUntilShown(publish: () => Promise<unknown>, shown: Locator): Promise<void> {
  const publishAndCheck = async () => {
    await publish()
    return await shown.first().isVisible()
  }
  await until(async () => expect(await publishAndCheck()).toBe(true))
}

/** Returns the error that is shown beside the first field with this label, or an empty string. */
export async function errorOf(page: Page, label: string): Promise<string> {
  const field = page.locator('.field', { has: page.getByLabel(label, { exact: true }) }).first()
  return (await field.getByRole('alert').allTextContents()).join('')
}

interface OpenOptions {
  /** Default: the admin token. With null, the tab is not signed in. */
  token?: string | null
  /** The URL that `/console/` is appended to. Default: that of n1. */
  base?: string
  width?: number
  colorScheme?: 'light' | 'dark'
  /** Further settings of the tab, such as its time zone. */
  context?: BrowserContextOptions
}

/** The cluster and the browser that all console tests share. Each test has its own tabs, and its own tenant. */
export class Harness {
  readonly cluster = new DemoCluster()
  #browser: Browser | null = null
  #schemas: ResponseSchemas | null = null
  #pages: Page[] = []
  #errors: string[] = []
  #allowed: RegExp[] = []

  /** @param isSingle starts one node instead of three */
  async start(isSingle = false): Promise<void> {
    this.#browser = await launchBrowser()
    await this.cluster.start(isSingle)
    this.#schemas = new ResponseSchemas(await fetchOperations(this.cluster.nodes[0]!.api))
  }

  async stop(): Promise<void> {
    await Promise.all([this.#browser?.close(), this.cluster.stop()])
  }

  /** Opens a route, such as `/clients?tenant=acme`, in a new tab. */
  async open(route: string, options: OpenOptions = {}): Promise<Page> {
    const { token = TOKEN, base = this.cluster.nodes[0]!.api, width = 1440, colorScheme = 'light' } = options
    const page = await newTab(this.#browser!, token, {
      viewport: { width, height: 900 },
      colorScheme,
      ...options.context,
    })
    this.#pages.push(page)
    page.setDefaultTimeout(WAIT_MS_MAX)
    await page.addInitScript(RECORD_TOASTS)
    page.on('pageerror', (error) => this.#errors.push(error.stack ?? error.message))
    page.on('dialog', (dialog) => this.#errors.push(`A script opened a dialog: ${dialog.message()}`))
    page.on('console', (message) => {
      if (message.type() === 'error') this.#errors.push(`${message.text()} ${message.location().url}`)
    })
    page.on('request', (request) => {
      if (
        !request
          .url()
          .replace(/^blob:/, '')
          .startsWith(`${base}/`)
      )
        this.#errors.push(`Request outside ${base}: ${request.url()}`)
    })
    page.on('response', async (response) => {
      if (response.status() !== 200 || !response.headers()['content-type']?.startsWith('application/json')) return
      // The body is not available if the page has cancelled the request.
      const text = await response.text().catch(() => '')
      const path = response.url().slice(base.length)
      if (text !== '') this.#errors.push(...this.#schemas!.mismatchesOf(response.request().method(), path, text))
    })
    await page.goto(`${base}/console/#${route}`)
    return page
  }

  /** Declares a failed request that the current test causes on purpose. The browser logs each one as an error. */
  allowFailedRequest(pattern: RegExp): void {
    this.#allowed.push(pattern)
  }

  /** Fails on a serious or critical axe-core finding, or if the page is wider than its window. */
  async checkAccessibility(page: Page): Promise<void> {
    if (await page.evaluate('window.axe === undefined')) await page.evaluate(axe.source)
    const violations = await page.evaluate<axe.Result[]>(
      "axe.run({ resultTypes: ['violations'], preload: false }).then(({ violations }) => violations)",
    )
    const serious = violations.filter(({ impact }) => impact === 'serious' || impact === 'critical')
    expect(
      serious.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`)),
    ).toEqual([])
    expect(await page.evaluate('document.documentElement.scrollWidth - innerWidth'), 'overflow').toBeLessThanOrEqual(0)
  }

  /** Closes the test's tabs, and fails if the browser reported an error or a response did not match its schema. */
  async endTest(): Promise<void> {
    const isAllowed = (error: string) =>
      error.startsWith('Failed to load resource') && this.#allowed.some((pattern) => pattern.test(error))
    const errors = this.#errors.filter((error) => !isAllowed(error))
    await Promise.all(this.#pages.map((page) => page.close()))
    this.#pages = []
    this.#errors = []
    this.#allowed = []
    // A report shows the message in full, but abbreviates the values.
    expect(errors, errors.join('\n')).toEqual([])
  }
}
