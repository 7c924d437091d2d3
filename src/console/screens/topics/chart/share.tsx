/** The buttons that copy a chart's link and download its CSV. */
import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { download } from '../../../api/index.ts'
import { formatBytes, plural } from '../../../format.ts'
import { formatZoned } from '../../../time-zone.ts'
import { Button, Dialog, Notice, Select, Text, TextField, toast } from '../../../ui/index.ts'
import type { Stream } from '../../stream/common.tsx'
import { messagesIn, type Snapshot } from './snapshot.ts'

/** The browser collects a download before it saves the file, so that a file is either complete or absent. */
const CSV_BYTES_MAX = 256 * 2 ** 20
/** The row with which the node ends a file that lacks messages. Any other row ends with a time. */
const INCOMPLETE = /\nINCOMPLETE: ([a-z ]+)[,;]+\n$/
const FORMAT_KEY = 'flockmq.csv-format'
const FORMATS = [
  ['comma', 'Commas, decimal point (1242.654)'],
  ['decimal-comma', 'Semicolons, decimal comma (1242,654)'],
  ['semicolon', 'Semicolons, decimal point (1242.654)'],
] as const
const PERIODS = [
  ['1h', 'Hour'],
  ['1d', 'Day'],
  ['1w', 'Week'],
  ['1mo', 'Month'],
  ['1y', 'Year'],
] as const

type Format = (typeof FORMATS)[number][0]

/** Returns the format of the last download, or else the one that suits the browser's language. */
function defaultFormat(): Format {
  const [last] = FORMATS.find(([name]) => name === localStorage.getItem(FORMAT_KEY)) ?? []
  return last ?? ((1.5).toLocaleString().includes(',') ? 'decimal-comma' : 'comma')
}

export function LinkButton({ hash }: { hash: string }): VNode {
  const [isShown, setShown] = useState(false)
  const link = new URL(hash, location.href).href
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(link)
      toast('Link copied')
    } catch {
      // Browsers have no clipboard for a page on plain HTTP, and the user can deny it elsewhere.
      setShown(true)
    }
  }
  return (
    <>
      <Button small icon="link" onClick={copy}>
        Copy link
      </Button>
      {isShown && (
        <Dialog title="Link to this chart" onClose={() => setShown(false)}>
          <TextField
            label="Link"
            mono
            hint="The browser does not allow copying here. Select the link and copy it."
            value={link}
            onChange={() => {}}
          />
        </Dialog>
      )}
    </>
  )
}

interface CsvProps {
  stream: Stream
  snapshot: Snapshot
  zone: string
}

/** `snapshot` is undefined while the chart has nothing to download. */
export function CsvButton({
  snapshot,
  ...props
}: Omit<CsvProps, 'snapshot'> & { snapshot: Snapshot | undefined }): VNode {
  const [opened, setOpened] = useState<Snapshot | undefined>(undefined)
  return (
    <>
      <Button small icon="download" disabled={snapshot === undefined} onClick={() => setOpened(snapshot)}>
        CSV
      </Button>
      {opened && <CsvDialog {...props} snapshot={opened} onClose={() => setOpened(undefined)} />}
    </>
  )
}

function CsvDialog({
  stream: { tenant, name, oldestAt },
  snapshot,
  zone,
  onClose,
}: CsvProps & { onClose(): void }): VNode {
  const [controller] = useState(() => new AbortController())
  const [bytes, setBytes] = useState<number | null>(null)
  const [error, setError] = useState<Error | null>(null)
  const [gap, setGap] = useState<string | null>(null)
  const [format, setFormat] = useState(defaultFormat)
  const [period, setPeriod] = useState('')
  useEffect(() => () => controller.abort(), [])
  const { topics, fields, interval, steps, rows, toMs } = snapshot
  const periodName = PERIODS.find(([every]) => every === period)?.[1].toLowerCase()
  const statistics = `count, minimum, ${steps ? 'time-weighted mean' : 'mean'}, maximum and last value`
  const save = async (every: string | null) => {
    const [from, to] = [snapshot.countedFromMs, toMs].map((ms) => new Date(ms).toISOString())
    const query = {
      topic: topics,
      fields: fields.join(','),
      from,
      to,
      timeZone: zone,
      ...(every === null ? {} : { every, steps, convert: true }),
      delimiter: format === 'comma' ? 'comma' : 'semicolon',
      decimalComma: format === 'decimal-comma',
    } as const
    const filename = `${topics[0]!.slice(0, 100)}-${every ?? 'messages'}.csv`.replaceAll(/[^\p{L}\p{N}_.-]+/gu, '-')
    const options = { signal: controller.signal, onProgress: setBytes, bytesMax: CSV_BYTES_MAX, filename }
    localStorage.setItem(FORMAT_KEY, format)
    setError(null)
    setGap(null)
    setBytes(0)
    try {
      const saved = await download(
        'GET /tenants/{tenant}/streams/{name}/fields.csv',
        { params: { tenant, name }, query },
        options,
      )
      const cause = INCOMPLETE.exec(saved.tail ?? '')?.[1]
      if (cause !== undefined) return setGap(cause)
      toast(`Saved ${saved.filename} (${formatBytes(saved.bytes)})`)
      onClose()
    } catch (cause) {
      setError(cause as Error)
    } finally {
      setBytes(null)
    }
  }
  const choice = (every: string | null, title: string, description: string) => (
    <button type="button" class="history-download" disabled={bytes !== null} onClick={() => save(every)}>
      <strong>{title}</strong>
      <small>{description}</small>
    </button>
  )
  return (
    <Dialog title="Download CSV" onClose={onClose}>
      <p class="muted">
        {formatZoned(snapshot.countedFromMs, zone)} to {formatZoned(toMs, zone)}, {zone}
      </p>
      {oldestAt !== null && Date.parse(oldestAt) > snapshot.countedFromMs && (
        <p class="muted">
          The stream begins at {formatZoned(Date.parse(oldestAt), zone)}. Earlier messages have expired, or were not
          recorded.
        </p>
      )}
      <Select<Format> label="Format" value={format} options={FORMATS} onChange={setFormat} />
      <Select<string>
        label="Interval"
        value={period}
        options={[['', `As in the chart (${interval.label})`], ...PERIODS]}
        onChange={setPeriod}
      />
      {periodName === undefined
        ? choice(
            interval.every,
            'What the chart shows',
            `${plural(rows.length, 'row')}: ${statistics} per ${interval.label} and topic.`,
          )
        : choice(period, `Statistics per ${periodName}`, `One row per ${periodName} and topic: ${statistics}.`)}
      {choice(
        null,
        'Single messages',
        `${plural(messagesIn(snapshot), 'row')}: one per message, with a column for each field.`,
      )}
      {gap && (
        <Notice tone="warn" title="The saved file is incomplete.">
          Its last row says why: {gap}.
        </Notice>
      )}
      {error && (
        <Notice tone="bad">
          <Text value={error.message} max={1000} />
        </Notice>
      )}
      <small role="status">
        {bytes === null ? (
          <>
            A file can have up to {formatBytes(CSV_BYTES_MAX)}. For more, use <code>flockmq streams read --csv</code>.
          </>
        ) : (
          `Received ${formatBytes(bytes)}. The file is saved once it is complete. Closing this dialog cancels it.`
        )}
      </small>
    </Dialog>
  )
}
