import { readFileSync } from 'node:fs'
import type { Locator, Page } from 'playwright-core'

/** A tab that shows a topic's chart. */
export class ChartPage {
  readonly page: Page
  readonly plot: Locator

  constructor(page: Page) {
    this.page = page
    this.plot = page.locator('.history-area')
  }

  button(name: string | RegExp): Locator {
    return this.page.getByRole('button', { name, exact: true })
  }

  /** Waits until the chart has loaded, with this many messages if given. */
  loaded(messages?: number): Promise<void> {
    return this.page
      .locator(`.history[aria-busy=false][data-messages${messages === undefined ? '' : `="${messages}"`}]`)
      .waitFor()
  }

  interval(label: string): Promise<void> {
    return this.page.locator('.history[aria-busy=false] .history-caption').getByText(label, { exact: true }).waitFor()
  }

  async setHidden(value: boolean): Promise<void> {
    await this.page.evaluate(`Object.defineProperty(document, 'hidden', { value: ${value}, configurable: true })
      document.dispatchEvent(new Event('visibilitychange'))`)
  }

  /** Returns each row of the legend: the name, last, min, mean, max, values, missing and not numeric. */
  legend(): Promise<string[]> {
    return this.page.evaluate(`[...document.querySelectorAll('.history-legend tbody tr')].map((row) =>
      [...row.cells].map((cell) => cell.innerText.split('\\n')[0].trim()).join(' | '))`)
  }

  /** Counts the pixels in the first line's blue within a part of the plot, given as shares of its width and height. */
  bluePixels(left: number, right: number, top = 0, bottom = 1): Promise<number> {
    return this.page.evaluate(`{
      const { offsetLeft, offsetWidth: width, offsetHeight: height } = document.querySelector('.history-area')
      const { data } = document.querySelector('.history canvas').getContext('2d')
        .getImageData(offsetLeft + ${left} * width, ${top} * height, ${right - left} * width, ${bottom - top} * height)
      data.filter((alpha, i) => i % 4 === 3 && alpha > 60 && data[i - 1] - data[i - 3] > 100).length
    }`)
  }

  /** Records the labels that are drawn from now on. Returns a function that reads those of the last drawing. */
  async watchLabels(): Promise<() => Promise<string>> {
    await this.page.evaluate(`{
      const context = CanvasRenderingContext2D.prototype
      const { fillText, clearRect } = context
      context.clearRect = function (...box) { if (box[0] === 0) window.labels = []; clearRect.apply(this, box) }
      context.fillText = function (text, ...at) { window.labels.push(text); fillText.call(this, text, ...at) }
      null
    }`)
    return () => this.page.evaluate("window.labels?.join(' ') ?? ''")
  }

  /** Returns the point on the page at a share of the plot's width. */
  async pointAt(share: number): Promise<{ x: number; y: number }> {
    const { x, y, width, height } = (await this.plot.boundingBox())!
    return { x: x + share * width, y: y + height / 2 }
  }

  /** Downloads a CSV, and returns its lines. */
  async download(choice: RegExp): Promise<string[]> {
    await this.button('CSV').click()
    const [file] = await Promise.all([this.page.waitForEvent('download'), this.button(choice).click()])
    return readFileSync(await file.path(), 'utf8')
      .trim()
      .split('\n')
  }

  /** Replaces the next response whose URL contains `part` with a body that the script `source` defines, as for a ReadableStream. */
  async replaceBody(part: string, source: string): Promise<void> {
    await this.page.evaluate(`{
      const real = fetch
      window.fetch = async (url, init) => {
        if (!url.includes(${JSON.stringify(part)})) return real(url, init)
        window.fetch = real
        const original = new Uint8Array(await (await real(url, init)).arrayBuffer())
        return new Response(new ReadableStream(${source}))
      }
      null
    }`)
  }
}
