/** The buttons that copy a chart's link and download its CSV. */
import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { download } from '../../../api/index.ts'
import { formatBytes, plural } from '../../../format.ts'
import { formatZoned } from '../../../time-zone.ts'
import { Button, Dialog, Notice, Text, TextField, toast } from '../../../ui/index.ts'
import type { Stream } from '../../streams/common.tsx'
import { messagesIn, type Snapshot } from './snapshot.ts'

/** The browser collects a download before it saves the file, so that a file is either complete or absent. */
const CSV_BYTES_MAX = 256 * 2 ** 20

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

function CsvDialog({ stream: { tenant, name }, snapshot, zone, onClose }: CsvProps & { onClose(): void }): VNode {
  const [controller] = useState(() => new AbortController())
  const [bytes, setBytes] = useState<number | null>(null)
  const [error, setError] = useState<Error | null>(null)
  useEffect(() => () => controller.abort(), [])
  const { topics, fields, interval, rows, toMs } = snapshot
  const save = async (every: string | null) => {
    const [from, to] = [snapshot.countedFromMs, toMs].map((ms) => new Date(ms).toISOString())
    const query = { topic: topics, fields: fields.join(','), from, to, every, timeZone: zone }
    const filename = `${topics[0]!.slice(0, 100)}-${every ?? 'messages'}.csv`.replaceAll(/[^\p{L}\p{N}_.-]+/gu, '-')
    const options = { signal: controller.signal, onProgress: setBytes, bytesMax: CSV_BYTES_MAX, filename }
    setError(null)
    setBytes(0)
    try {
      const saved = await download(
        'GET /tenants/{tenant}/streams/{name}/fields.csv',
        { params: { tenant, name }, query },
        options,
      )
      toast(`Saved ${saved.filename} (${formatBytes(saved.bytes)})`)
      onClose()
    } catch (cause) {
      setError(cause as Error)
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
      {choice(
        interval.every,
        'What the chart shows',
        `${plural(rows.length, 'row')}: count, minimum, mean, maximum and last value per ${interval.label} and topic.`,
      )}
      {choice(
        null,
        'Single messages',
        `${plural(messagesIn(snapshot), 'row')}: one per message, with a column for each field.`,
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
