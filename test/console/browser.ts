import { type Browser, type BrowserContextOptions, chromium, type Page } from 'playwright-core'

/** Starts Debian's chromium, or the program in the variable CHROMIUM. */
export function launchBrowser(): Promise<Browser> {
  return chromium.launch({ executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium', args: ['--disable-gpu'] })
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
