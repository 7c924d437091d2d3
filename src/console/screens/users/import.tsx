import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { DeviceSecret } from '../../../features/users/secrets-csv.ts'
import { ApiError, call, useLoad } from '../../api/index.ts'
import { formatBytes, formatCount } from '../../format.ts'
import { Checkbox, FieldError, FormDialog, Loading, Notice, Select, Text, TextField, toast } from '../../ui/index.ts'
import { showGenerated } from './secrets.tsx'

/** Maximum size of a file of users that the HTTP API accepts for import. */
const FILE_BYTES_MAX = 4 * 1024 * 1024
const LOST_SECRETS = 'Users may have been stored whose secrets are lost. Import those again with “Replace secrets”.'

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
  const run = async (dryRun: boolean, signal?: AbortSignal) => {
    const { file } = chosen!
    if (file.size > FILE_BYTES_MAX) {
      throw new Error(
        `The file is larger than ${formatBytes(FILE_BYTES_MAX)}. Import it with \`flockmq users import\`.`,
      )
    }
    return await call(
      'POST /tenants/{tenant}/user-import',
      { params: { tenant }, query: { ...query, dryRun }, body: file },
      signal,
    )
  }
  const preview = useLoad(chosen && JSON.stringify([chosen.at, query]), (signal) => run(true, signal), {
    everyMs: null,
  })
  const submit = () =>
    showGenerated(async () => {
      try {
        const { created, updated, secrets = [] } = await run(false)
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
  const pbkdf2Error = preview.error?.message.includes('"pbkdf2"') && salt === 'pbkdf2' ? preview.error.message : null
  const fileError = pbkdf2Error === null ? (preview.error?.message ?? null) : null
  const choose = (file: File | undefined) => setChosen(file === undefined ? null : { file, at: performance.now() })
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
          onChange={(event) => choose(event.currentTarget.files?.[0])}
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
        <Select
          label="EMQX hash algorithm"
          value={salt}
          onChange={(next) => setSalt(next)}
          options={[
            ['', 'Not set'],
            ['prefix', 'SHA-2, salt as prefix'],
            ['suffix', 'SHA-2, salt as suffix'],
            ['pbkdf2', 'PBKDF2'],
          ]}
        />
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
      <Checkbox label="Import names as written (--exact)" value={exact} onChange={setExact} />
      <Checkbox label="Skip unknown columns" value={ignoreUnknown} onChange={setIgnoreUnknown} />
      {chosen && !preview.data && !preview.error && <Loading />}
      {preview.data && (
        <Notice title="The file is valid.">
          {formatCount(preview.data.created)} to create, {formatCount(preview.data.updated)} to update,{' '}
          {formatCount(preview.data.skipped + preview.data.unchanged)} to skip.
        </Notice>
      )}
      {preview.data?.warnings?.map((warning) => (
        <Notice key={warning} tone="warn">
          <Text value={warning} />
        </Notice>
      ))}
    </FormDialog>
  )
}
