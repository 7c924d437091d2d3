import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, useLoad, useTenant } from '../../api/index.ts'
import { href, navigate, setQuery, useRoute } from '../../router.ts'
import {
  Button,
  Card,
  Form,
  Loaded,
  Notice,
  Page,
  Segmented,
  Select,
  Text,
  TextField,
  toast,
  useDraft,
  useLeaveWarning,
} from '../../ui/index.ts'
import { type Definition, type Kind, parseDefinition, withoutBlanks } from './definition.ts'
import { DefinitionFields } from './fields.tsx'
import type { Connector } from './status.tsx'
import { type Tested, TestResult } from './test-result.tsx'

/** The console page for editing the connector `name`, or for creating a connector if `name` is null. */
export function EditorPage({ name }: { name: string | null }): VNode {
  const tenant = useTenant()
  const load = (signal: AbortSignal) =>
    Promise.all([
      call('GET /connector-types', {}, signal),
      name === null ? null : call('GET /tenants/{tenant}/connectors/{name}', { params: { tenant, name } }, signal),
    ])
  const loaded = useLoad(JSON.stringify([tenant, name]), load, { everyMs: null })
  const back = {
    href: href(name === null ? ['connectors'] : ['connectors', name]),
    label: name === null ? 'Connectors' : 'Connector',
  }
  return (
    <Page
      title={
        name === null ? (
          'New connector'
        ) : (
          <>
            Edit <Text value={name} />
          </>
        )
      }
      back={back}
    >
      <Loaded resource={loaded}>
        {([{ types }, stored]) => <Editor types={types} stored={stored} backHref={back.href} />}
      </Loaded>
    </Page>
  )
}

/** The definition that is being edited, in the form or as JSON. */
function useDefinition(types: Kind[], stored: Connector | null) {
  const wanted = useRoute().query.new
  const kind = types.find((each) => each.type === (stored?.type ?? wanted)) ?? types[0]!
  const { type } = kind
  /** The JSON text, or null while the form is shown. */
  const [json, setJson] = useState<string | null>(null)
  // A new connector has a separate draft for each type, so that switching the type does not discard the user's input.
  const [drafts, setDrafts] = useState<Readonly<Record<string, Definition>>>({})
  const edit = useDraft<Definition>('connector', stored?.definition ?? {}, (merged) => {
    if (json !== null) setJson(JSON.stringify(merged, null, 2))
  })
  const definition = stored === null ? (drafts[type] ?? { type, out: [{}] }) : edit.draft
  const hasNewJson = json !== null && json !== JSON.stringify(withoutBlanks(definition), null, 2)
  const allowLeaving = useLeaveWarning(edit.isChanged || hasNewJson || Object.keys(drafts).length > 0)
  const setDefinition = (next: Definition) =>
    stored === null ? setDrafts({ ...drafts, [next.type as string]: next }) : edit.setDraft(next)
  const read = () =>
    json === null ? withoutBlanks(definition) : parseDefinition(json, stored ? [type] : types.map((each) => each.type))
  return { kind, definition, setDefinition, json, setJson, read, edit, allowLeaving }
}

function Editor({ types, stored, backHref }: { types: Kind[]; stored: Connector | null; backHref: string }): VNode {
  const tenant = useTenant()
  const { kind, definition, setDefinition, json, setJson, read, edit, allowLeaving } = useDefinition(types, stored)
  const { type } = kind
  const [name, setName] = useState(stored?.name ?? '')
  const [problem, setProblem] = useState<Error | null>(null)
  const [test, setTest] = useState<{ of: string; result: Tested } | null>(null)
  const content = json ?? JSON.stringify(definition)
  const tested = test?.of === content ? test.result : null

  /** Runs an action of the editor. If it throws, the form shows the error. */
  const attempt = async (step: () => unknown) => {
    setProblem(null)
    try {
      await step()
    } catch (error) {
      setProblem(error as Error)
    }
  }
  const showView = (view: string) => {
    const current = read()
    setJson(view === 'json' ? JSON.stringify(current, null, 2) : null)
    setDefinition(current)
    if (stored === null) setQuery({ new: current.type as string })
  }
  const runTest = async () => {
    if (name === '') throw new Error('Enter a name first.')
    setTest(null)
    const result = await call('POST /tenants/{tenant}/connectors/{name}/test', {
      params: { tenant, name },
      body: { definition: read() },
    })
    setTest({ of: content, result: { ...result, at: Date.now() } })
    return result
  }
  const save = async () => {
    const readStored = async () => {
      const current = await call('GET /tenants/{tenant}/connectors/{name}', { params: { tenant, name } })
      return { draft: current.definition, version: current.version }
    }
    // Test the connector before saving it. If the test fails, the user can submit again to save anyway, because the
    // external system may be down only temporarily.
    const write = async (version: number | null) => {
      if (tested === null && !(await runTest()).ok) return false
      await (version === null ? create(tenant, name, read()) : update(tenant, name, read(), version))
      return true
    }
    if (!(await (stored === null ? write(null) : edit.save(readStored, write, read())))) return
    allowLeaving()
    navigate(['connectors', name])
  }

  const verb = stored === null ? 'create' : 'save'
  const footer = (
    <>
      <Button submit variant="primary">
        {tested?.ok === false ? `${stored ? 'Save' : 'Create'} anyway` : `Test and ${verb}`}
      </Button>
      <Button onClick={() => attempt(runTest)}>Test only</Button>
      <a class="button ghost" href={backHref} onClick={allowLeaving}>
        Cancel
      </a>
    </>
  )
  const views = (
    <Segmented
      label="View"
      value={json === null ? 'form' : 'json'}
      options={[
        ['form', 'Form'],
        ['json', 'JSON'],
      ]}
      onChange={(view) => attempt(() => showView(view))}
    />
  )
  return (
    <div class="connectors-editor">
      <Form onSubmit={() => attempt(save)} error={problem} footer={footer}>
        {stored?.source === 'config' && (
          <Notice tone="warn" title="A configuration file defined this connector.">
            While a node’s file lists it, change it there and run <code>flockmq config reload</code>.
          </Notice>
        )}
        <Card title="General" actions={views}>
          <div class="connectors-fields">
            <TextField
              label="Name"
              errors={/^Enter a name|connector name|^"name"|already exists/}
              hint="1 to 64 letters, digits, _ and -."
              required
              mono
              disabled={stored !== null}
              value={name}
              onChange={setName}
            />
            {json === null && (
              <Select
                label="Type"
                hint={kind.description}
                disabled={stored !== null}
                value={type}
                onChange={(next) => setQuery({ new: next })}
                options={types.map((each) => [each.type, each.label] as const)}
              />
            )}
          </div>
          {json !== null && (
            <TextField
              label="Definition"
              errors={/definition|^[\w.]+: /}
              mono
              rows={22}
              value={json}
              onChange={setJson}
              hint="The keys of an entry under connectors in the configuration file. A masked secret keeps its stored value."
            />
          )}
        </Card>
        {json === null && <DefinitionFields key={type} kind={kind} definition={definition} onChange={setDefinition} />}
        {edit.notice}
        {tested && <TestResult {...tested} />}
      </Form>
    </div>
  )
}

async function create(tenant: string, name: string, definition: Definition): Promise<void> {
  await call('POST /tenants/{tenant}/connectors', { params: { tenant }, body: { name, definition } })
  toast('Connector created')
}

async function update(tenant: string, name: string, definition: Definition, version: number): Promise<void> {
  const request = { params: { tenant, name }, body: { definition, version } }
  const { warnings } = await call('PUT /tenants/{tenant}/connectors/{name}', request)
  toast('Connector saved')
  if (warnings.length > 0) toast(`${warnings.join('. ')}.`, 'bad')
}
