import type { VNode } from 'preact'
import { useRef, useState } from 'preact/hooks'
import type { DeviceSecret } from '../../../features/users/secrets-csv.ts'
import { ApiError, call, type Result, useLoad } from '../../api/index.ts'
import { formatBytes, formatCount } from '../../format.ts'
import { Checkbox, FieldError, FormDialog, Loading, Notice, Select, Text, TextField, toast } from '../../ui/index.ts'
import { inConsoleWords, withLabel } from '../../wording.ts'
import { showGenerated } from './secrets.tsx'

/** Maximum size of a file of users that the HTTP API accepts for import. */
const FILE_BYTES_MAX = 4 * 1024 * 1024
const LOST_SECRETS = 'Users may have been stored whose secrets are lost. Import those again with “Replace secrets”.'

/** @param previewed the content that the file must still have */
async function readFile(file: File, previewed?: Uint8Array): Promise<Uint8Array> {
  if (file.size > FILE_BYTES_MAX)
    throw new Error(`The file is larger than ${formatBytes(FILE_BYTES_MAX)}. Import it with \`flockmq users import\`.`)
  const changed = new Error('The file has changed on disk since you chose it. Choose it again.')
  const buffer = await file.arrayBuffer().catch(() => null)
  if (buffer === null) throw changed
  const bytes = new Uint8Array(buffer)
  if (previewed && (previewed.length !== bytes.length || previewed.some((byte, i) => byte !== bytes[i]))) throw changed
  return bytes
}

function Preview({
  created,
  updated,
  skipped,
  unchanged,
  warnings,
}: Result<'POST /tenants/{tenant}/user-import'>): VNode {
  return (
    <>
      <Notice title="The file is valid.">
        {formatCount(created)} to create, {formatCount(updated)} to update, {formatCount(skipped + unchanged)} to skip.
      </Notice>
      {warnings?.map((warning) => (
        <Notice key={warning} tone="warn">
          <Text value={inConsoleWords(warning)} max={1000} />
        </Notice>
      ))}
    </>
  )
}

const EMQX_ALGORITHMS = [
  ['', 'Not set'],
  ['prefix', 'SHA-2, salt as prefix'],
  ['suffix', 'SHA-2, salt as suffix'],
  ['pbkdf2', 'PBKDF2'],
] as const

/** Imports a file of users. A dry run shows the outcome first. */
export function ImportDialog({ tenant, onClose }: { tenant: string; onClose(): void }): VNode {
  const [chosen, setChosen] = useState<{ file: File; at: number } | null>(null)
  const [onConflict, setOnConflict] = useState<'skip' | 'update' | 'rotate'>('skip')
  const [generate, setGenerate] = useState(false)
  const [salt, setSalt] = useState<'' | 'prefix' | 'suffix' | 'pbkdf2'>('')
  const [ignoreUnknown, setIgnoreUnknown] = useState(false)
  const [pbkdf2, setPbkdf2] = useState('sha256:4096')
  const [exact, setExact] = useState(false)
  const hashes = salt === 'pbkdf2' ? { pbkdf2 } : { saltPosition: salt || undefined }
  const query = { onConflict, generate: generate || undefined, ignoreUnknown, exact, ...hashes }
  const input = useRef<HTMLInputElement>(null)
  const read = (previewed?: Uint8Array) =>
    readFile(chosen!.file, previewed).catch((error: Error) => {
      // An input reports no change if the same file is chosen again.
      input.current!.value = ''
      throw error
    })
  const run = (body: Uint8Array, dryRun: boolean, signal?: AbortSignal) =>
    call('POST /tenants/{tenant}/user-import', { params: { tenant }, query: { ...query, dryRun }, body }, signal)
  const loadPreview = async (signal: AbortSignal) => {
    const bytes = await read()
    return { bytes, ...(await run(bytes, true, signal)) }
  }
  const preview = useLoad(chosen && JSON.stringify([chosen.at, query]), loadPreview, { everyMs: null })
  const submit = () =>
    showGenerated(async () => {
      try {
        const { created, updated, secrets = [] } = await run(await read(preview.data!.bytes), false)
        toast(`Users imported: ${formatCount(created)} created, ${formatCount(updated)} updated`)
        return secrets.length === 0 ? null : { tenant, secrets }
      } catch (error) {
        if (!(generate && error instanceof ApiError)) throw error
        const { secrets } = error.problem as { secrets?: DeviceSecret[] }
        if (secrets !== undefined) return { tenant, secrets, failure: error.message }
        throw error.code === 'UNREACHABLE' ? new Error(`${error.message} ${LOST_SECRETS}`) : error
      }
    })
  const toggleGenerate = (isOn: boolean) => {
    setGenerate(isOn)
    if (onConflict === 'rotate') setOnConflict('skip')
  }
  const pbkdf2Error =
    preview.error?.message.includes('"pbkdf2"') && salt === 'pbkdf2'
      ? withLabel(preview.error.message, 'PBKDF2 parameters')
      : null
  const fileError = pbkdf2Error === null ? (preview.error?.message ?? null) : null
  const choose = () => {
    const file = input.current!.files?.[0]
    setChosen(file === undefined ? null : { file, at: performance.now() })
  }
  return (
    <FormDialog
      title="Import users"
      action={onConflict === 'rotate' ? 'Import and replace secrets' : 'Import'}
      danger={onConflict === 'rotate'}
      disabled={preview.data === undefined}
      onSubmit={submit}
      onClose={onClose}
    >
      <div class="field">
        <label for="users-file">File</label>
        <input
          id="users-file"
          type="file"
          aria-invalid={fileError !== null}
          ref={input}
          onChange={choose}
          // Choosing the same file again counts as a cancellation, although its content may be new.
          onCancel={choose}
        />
        <FieldError id="users-file" error={fileError} />
        <small>
          CSV, JSON Lines, a Mosquitto password file or an EMQX export, up to {formatBytes(FILE_BYTES_MAX)}.
        </small>
      </div>
      <Checkbox
        label="Generate secrets"
        hint="For new users without a password. A list of devices needs only the columns name, roles and client_id."
        value={generate}
        onChange={toggleGenerate}
      />
      <div class="fields">
        <Select
          label="Existing users"
          value={onConflict}
          onChange={(next) => setOnConflict(next)}
          options={[
            ['skip', 'Keep unchanged'],
            ['update', 'Update'],
            ...(generate ? [['rotate', 'Replace secrets'] as const] : []),
          ]}
        />
        <Select label="EMQX hash algorithm" value={salt} onChange={(next) => setSalt(next)} options={EMQX_ALGORITHMS} />
      </div>
      {salt === 'pbkdf2' && (
        <TextField
          label="PBKDF2 parameters"
          error={pbkdf2Error}
          hint="EMQX’s mac_fun and iterations."
          mono
          value={pbkdf2}
          onChange={setPbkdf2}
        />
      )}
      <Checkbox label="Import names as written" value={exact} onChange={setExact} />
      <Checkbox label="Skip unknown columns" value={ignoreUnknown} onChange={setIgnoreUnknown} />
      {chosen && !preview.data && !preview.error && <Loading />}
      {preview.data && <Preview {...preview.data} />}
    </FormDialog>
  )
}
