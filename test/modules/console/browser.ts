import { existsSync } from 'node:fs'
import { type Browser, type BrowserContextOptions, chromium, type Page } from 'playwright-core'

/** The same engine without the browser's own interface, which costs a second of CPU time for each tab. */
const HEADLESS_SHELL = '/usr/bin/chromium-headless-shell'

/** Starts the program in the variable CHROMIUM, or Debian's chromium-headless-shell, or Debian's chromium. */
export function launchBrowser(): Promise<Browser> {
  const executablePath = process.env.CHROMIUM ?? (existsSync(HEADLESS_SHELL) ? HEADLESS_SHELL : '/usr/bin/chromium')
  return chromium.launch({ executablePath, args: ['--disable-gpu'] })
}

/** Opens a tab with its own storage. With a token, it is signed in when it first loads the console. */
export async function newTab(browser: Browser, token: string | null, options: BrowserContextOptions): Promise<Page> {
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 }, ...options })
  if (token === null) return page
  await page.addInitScript(`if (location.protocol === 'http:' && sessionStorage.getItem('visited') === null) {
    sessionStorage.setItem('visited', 'yes')
    sessionStorage.setItem('flockmq.token', ${JSON.stringify(token)})
  }`)
  return page
}
