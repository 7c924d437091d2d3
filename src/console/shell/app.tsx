import type { VNode } from 'preact'
import { useEffect } from 'preact/hooks'
import { rejection, token } from '../api/client.ts'
import { caller, usePoll } from '../api/index.ts'
import { isSession, signOut } from '../api/sign-in.ts'
import { useStore } from '../store.ts'
import { Button, Loaded, Text } from '../ui/index.ts'
import { Frame } from './frame.tsx'
import { SignIn } from './sign-in.tsx'

/**
 * Interval at which the web console checks its API token with the node. The same request detects when the node goes
 * down or comes back.
 */
const CHECK_MS = 5000

export function App(): VNode {
  const rejected = useStore(rejection)
  const current = useStore(token)
  if (rejected === null) return <SignedIn key={current} />
  return <SignIn reason={current === null ? null : rejected.message} hadSession={isSession(current)} />
}

function SignedIn(): VNode {
  const identity = usePoll('GET /whoami', {}, { everyMs: CHECK_MS })
  // Store the signed-in user before rendering any screen, because screens check that user's permissions with `can`
  // while they render.
  if (identity.data !== undefined) caller.set(identity.data)
  useEffect(() => () => caller.set(null), [])
  if (identity.error?.status === 403 && 'tenantState' in identity.error.problem)
    return <TenantInactive message={identity.error.message} />
  if (identity.data !== undefined)
    return <Frame caller={identity.data} onSignOut={token.value === null ? null : signOut} />
  return (
    <main class="centered">
      <h1 class="sr-only">FlockMQ</h1>
      <Loaded resource={identity}>{() => null}</Loaded>
    </main>
  )
}

function TenantInactive({ message }: { message: string }): VNode {
  return (
    <main class="centered">
      <div class="card sign-in" role="alert">
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>
          <Text value={message} />
        </h1>
        <p class="muted">
          Its clients and API tokens are refused. Contact the operator of this service. If access is restored, the
          console continues by itself.
        </p>
        <Button onClick={signOut}>Sign out</Button>
      </div>
    </main>
  )
}
