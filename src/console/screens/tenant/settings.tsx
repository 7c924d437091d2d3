import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { ApiError, call, can, isOutdated, type Result, useLoad } from '../../api/index.ts'
import { plural } from '../../format.ts'
import { formatOption } from '../../options.ts'
import { useQueryParam } from '../../router.ts'
import {
  Badge,
  Button,
  Card,
  Empty,
  FormDialog,
  Loaded,
  Notice,
  SearchField,
  Segmented,
  Select,
  Table,
  Text,
  TextField,
  toast,
  useLeaveWarning,
} from '../../ui/index.ts'

type Setting = Result<'GET /settings'>['settings'][number]

/**
 * The user's unsaved edits. `values` maps setting names to new values, where null resets a setting. `version` is the
 * version of the settings at the time of the first edit.
 */
interface Draft {
  version: number
  values: Record<string, string | null>
}

const GROUPS: Readonly<Record<Setting['group'], string>> = {
  protocol: 'Protocol features',
  client: 'Limits per client',
  tenant: 'Tenant-wide limits and delivery',
  quotas: 'Quotas',
}
const SOURCES: Readonly<Record<Setting['source'], string>> = {
  default: 'Built-in',
  'configured-for-all': 'File, all tenants',
  'set-for-all': 'All tenants',
  configured: 'File, this tenant',
  set: 'This tenant',
  plugin: 'Plugin',
}

/** Shows and edits the settings of a tenant, or with null the defaults of all tenants. All edits are saved together. */
export function Settings({ tenant }: { tenant: string | null }): VNode {
  const list = useLoad(`settings ${tenant ?? ''}`, (signal) =>
    tenant === null
      ? call('GET /settings', {}, signal)
      : call('GET /tenants/{tenant}/settings', { params: { tenant } }, signal),
  )
  const [search, setSearch] = useQueryParam('search')
  const [show, setShow] = useQueryParam('show', 'all')
  const [draft, setDraft] = useState<Draft | null>(null)
  const [isReviewing, setReviewing] = useState(false)
  /** Why the API rejected each unsaved value, by the name of its setting. */
  const [rejected, setRejected] = useState<Readonly<Record<string, string | undefined>>>({})
  useLeaveWarning(draft !== null)
  const ownSource = tenant === null ? 'set-for-all' : 'set'

  const edit = ({ name, ...setting }: Setting, value: string | null | undefined) => {
    const { [name]: _, ...values } = draft?.values ?? {}
    setRejected({ ...rejected, [name]: undefined })
    if (value !== undefined && value !== formatSetting(setting, setting.value)) values[name] = value
    setDraft(Object.keys(values).length === 0 ? null : { version: draft?.version ?? list.data!.version, values })
  }
  const save = async ({ version, values }: Draft) => {
    const body = { settings: values, version }
    try {
      list.replace(
        await (tenant === null
          ? call('PUT /settings', { body })
          : call('PUT /tenants/{tenant}/settings', { params: { tenant }, body })),
      )
    } catch (error) {
      const errors = errorsBySetting(error, Object.keys(values))
      setRejected(errors)
      // The dialog then closes, and the page scrolls to the first rejected value.
      if (Object.keys(errors).length > 0)
        return void setTimeout(() => document.querySelector<HTMLElement>('[aria-invalid=true]')?.focus())
      if (!isOutdated(error)) throw error
      const current = await (tenant === null
        ? call('GET /settings')
        : call('GET /tenants/{tenant}/settings', { params: { tenant } }))
      list.replace(current)
      setDraft({ version: current.version, values })
      throw new Error('Someone else has changed these settings. Check the current values above, and save again.')
    }
    setDraft(null)
    toast('Settings saved')
  }
  const errorOf = (name: string) => (draft?.values[name] === undefined ? undefined : rejected[name])
  const isShown = ({ name, sentence, source }: Setting) =>
    errorOf(name) !== undefined ||
    ((show === 'all' || source !== 'default') && `${name} ${sentence}`.toLowerCase().includes(search.toLowerCase()))

  return (
    <Loaded resource={list}>
      {({ settings, warnings }) => (
        <>
          {warnings.map((warning) => (
            <Notice key={warning} tone="warn">
              <Text value={warning} max={1000} />
            </Notice>
          ))}
          <div class="toolbar">
            <SearchField label="Search settings" value={search} onChange={setSearch} />
            <Segmented
              label="Settings to show"
              value={show}
              onChange={setShow}
              options={[
                ['all', 'All'],
                ['changed', 'Customized'],
              ]}
            />
            {!can('PUT /settings') && (
              <span class="muted">Changes need a cluster-wide token with the API role “admin”.</span>
            )}
          </div>
          {Object.entries(GROUPS).map(([group, title]) => {
            const shown = settings.filter((setting) => setting.group === group && isShown(setting))
            return (
              shown.length > 0 && (
                <Card key={group} flush title={title}>
                  {shown.map((setting) => (
                    <SettingRow
                      key={setting.name}
                      setting={setting}
                      isOwn={setting.source === ownSource}
                      edited={draft?.values[setting.name]}
                      error={errorOf(setting.name)}
                      onEdit={(value) => edit(setting, value)}
                    />
                  ))}
                </Card>
              )
            )
          })}
          {!settings.some(isShown) && (
            <Card>
              <Empty title="No matching settings">Clear the search, or show all settings.</Empty>
            </Card>
          )}
          {draft && (
            <div class="tenants-unsaved row">
              <strong>{plural(Object.keys(draft.values).length, 'unsaved change')}</strong>
              <Button onClick={() => setDraft(null)}>Discard</Button>
              <Button variant="primary" onClick={() => setReviewing(true)}>
                Review and save
              </Button>
            </div>
          )}
          {draft && isReviewing && (
            <FormDialog
              title={
                tenant === null ? (
                  'Change the defaults of all tenants'
                ) : (
                  <>
                    Change the settings of <Text value={tenant} />
                  </>
                )
              }
              action="Save"
              onSubmit={() => save(draft)}
              onClose={() => setReviewing(false)}
            >
              <Changes settings={settings} draft={draft} />
              <p class="muted">
                Queue limits and negotiated values apply to a client when it next connects, and the rest within a
                second.
              </p>
            </FormDialog>
          )}
        </>
      )}
    </Loaded>
  )
}

/** A setting is edited on one line, so the items of a list are separated by commas. */
function formatSetting(setting: { unit?: string }, value: unknown): string {
  return Array.isArray(value) ? value.join(', ') : formatOption(setting, value)
}

/** Splits the API's rejection of several settings into the error of each. */
function errorsBySetting(error: unknown, names: readonly string[]): Record<string, string> {
  if (!(error instanceof ApiError && error.status === 400)) return {}
  const parts = error.message.replace(/^Cannot change settings: /, '').split(/; (?=")/)
  return Object.fromEntries(
    parts.flatMap((part) => names.filter((name) => part.includes(`"${name}"`)).map((name) => [name, part])),
  )
}

function Changes({ settings, draft: { values } }: { settings: readonly Setting[]; draft: Draft }): VNode {
  return (
    <Table
      label="Changes"
      rows={settings.filter(({ name }) => name in values)}
      rowKey={(row) => row.name}
      empty={null}
      columns={[
        { header: 'Setting', cell: ({ name }) => <code>{name}</code> },
        { header: 'Current', cell: (row) => formatSetting(row, row.value) },
        {
          header: 'New',
          cell: ({ name }) => (
            <strong>
              <Text value={values[name] ?? 'Inherited'} />
            </strong>
          ),
        },
      ]}
    />
  )
}

interface RowProps {
  setting: Setting
  /**
   * True if the value is set for the tenant being edited (or, when editing the defaults, for all tenants) instead of
   * being inherited. Only such a value can be reset.
   */
  isOwn: boolean
  /**
   * The user's unsaved edit of the setting. Null means that the setting will be reset, and undefined that it was not
   * edited.
   */
  edited: string | null | undefined
  error: string | undefined
  onEdit(value: string | null | undefined): void
}

function SettingRow({ setting, isOwn, edited, error, onEdit }: RowProps): VNode {
  const { name, sentence, source, type, choices, unit } = setting
  const current = formatSetting(setting, setting.value)
  const options = type === 'boolean' ? ['true', 'false'] : choices?.map(String)
  const field = {
    label: name,
    hideLabel: true,
    error,
    value: edited ?? current,
    onChange: onEdit,
    disabled: edited === null,
  }
  const input = options ? <Select {...field} options={options} /> : <TextField {...field} />
  const mayEdit = can('PUT /settings')
  return (
    <div class="tenants-setting">
      <div>
        <code>{name}</code>
        <small>
          {sentence}
          {source !== 'default' && ` Built-in: ${formatSetting(setting, setting.default) || 'none'}.`}
          {unit === 'seconds' && ' In seconds, or as in 1h30m.'}
        </small>
      </div>
      {mayEdit ? input : <strong>{current}</strong>}
      <div class="row">
        {edited !== undefined && <Badge tone="warn">{edited === null ? 'Will be reset' : 'Unsaved'}</Badge>}
        {edited === undefined &&
          (source === 'default' ? (
            <small>{SOURCES[source]}</small>
          ) : (
            <Badge tone="info">
              {SOURCES[source]}
              {setting.origin && <Text value={` (${setting.origin})`} />}
            </Badge>
          ))}
        {edited !== undefined && (
          <Button small variant="ghost" label={`Undo ${name}`} onClick={() => onEdit(undefined)}>
            Undo
          </Button>
        )}
        {edited === undefined && isOwn && mayEdit && (
          <Button small variant="ghost" label={`Reset ${name}`} onClick={() => onEdit(null)}>
            Reset
          </Button>
        )}
      </div>
    </div>
  )
}
