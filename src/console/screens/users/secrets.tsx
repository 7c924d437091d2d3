/** Shows generated secrets once. They stay in memory until the user dismisses them, also across screens. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import {
  type DeviceSecret,
  formatSecrets,
  GUARD_WARNING,
  isGuarded,
  SECRETS_HEADER,
} from '../../../features/users/secrets-csv.ts'
import { saveFile } from '../../api/index.ts'
import { plural } from '../../format.ts'
import { Store, useStore } from '../../store.ts'
import { Button, Card, CopyButton, Notice, Text } from '../../ui/index.ts'

interface OneSecret {
  username: string
  password: string
}

interface SecretList {
  tenant: string
  secrets: DeviceSecret[]
  /** The error that stopped the import. */
  failure?: string
}

type Generated = OneSecret | SecretList

const unsaved = new Store<readonly Generated[]>([])
let requestsInFlight = 0

addEventListener('beforeunload', (event) => {
  if (requestsInFlight > 0 || unsaved.value.length > 0) event.preventDefault()
})

/** Runs a request that may generate secrets, and shows them even if its dialog has been closed meanwhile. */
export async function showGenerated(request: () => Promise<Generated | null>): Promise<void> {
  requestsInFlight++
  try {
    const generated = await request()
    if (generated === null) return
    unsaved.set([...unsaved.value, generated])
    scrollTo(0, 0)
  } finally {
    requestsInFlight--
  }
}

/** These are cards instead of dialogs, because Escape closes a dialog. */
export function UnsavedSecrets(): VNode {
  return (
    <>
      {useStore(unsaved).map((each) => {
        const dismiss = () => unsaved.set(unsaved.value.filter((other) => other !== each))
        return 'secrets' in each ? (
          <ListCard key={each.secrets[0]!.password} {...each} onDone={dismiss} />
        ) : (
          <SecretCard key={each.password} {...each} onDone={dismiss} />
        )
      })}
    </>
  )
}

function SecretCard({ username, password, onDone }: OneSecret & { onDone(): void }): VNode {
  return (
    <Card>
      <div class="stack">
        <Notice tone="warn" title="Copy the secret now.">
          It is the password of <Text mono value={username} />, and cannot be shown again.
        </Notice>
        <div class="users-secret">
          <code>{password}</code>
          <CopyButton value={password} label="Copy the secret" />
        </div>
        <div class="row">
          <Button onClick={onDone}>I have saved it</Button>
        </div>
      </div>
    </Card>
  )
}

function ListCard({ tenant, secrets, failure, onDone }: SecretList & { onDone(): void }): VNode {
  const [isDownloaded, setDownloaded] = useState(false)
  const save = () => {
    saveFile(new Blob([SECRETS_HEADER, formatSecrets(secrets)], { type: 'text/csv' }), `secrets-${tenant}.csv`)
    setDownloaded(true)
  }
  return (
    <Card>
      <div class="stack">
        {failure !== undefined && (
          <Notice tone="bad" title="The import is incomplete.">
            Download these secrets, then import the file again. A user in both downloads has the later secret.{' '}
            <Text value={failure} max={500} />
          </Notice>
        )}
        <Notice tone="warn" title={`Download ${plural(secrets.length, 'secret')} now.`}>
          They cannot be shown again. {secrets.some(isGuarded) && `In the file, ${GUARD_WARNING}.`}
        </Notice>
        <div class="row">
          <Button variant="primary" onClick={save}>
            Download CSV
          </Button>
          <Button disabled={!isDownloaded} onClick={onDone}>
            I have saved them
          </Button>
        </div>
      </div>
    </Card>
  )
}
