import type { VNode } from 'preact'
import { useEffect } from 'preact/hooks'
import { rejection, setToken, token } from '../api/client.ts'
import { caller, usePoll } from '../api/index.ts'
import { useStore } from '../store.ts'
import { Loaded } from '../ui/index.ts'
import { Frame } from './frame.tsx'
import { SignIn } from './sign-in.tsx'

/** The interval at which the token is checked. The same request detects that the node is down or back. */
const CHECK_MS = 5000

export function App(): VNode {
  const rejected = useStore(rejection)
  const current = useStore(token)
  if (rejected === null) return <SignedIn key={current} />
  return <SignIn reason={current === null ? null : rejected.message} />
}

function SignedIn(): VNode {
  const identity = usePoll('GET /whoami', {}, { everyMs: CHECK_MS })
  // Store the signed-in user before rendering any screen, because screens check that user's permissions with `can`
  // while they render.
  if (identity.data !== undefined) caller.set(identity.data)
  useEffect(() => () => caller.set(null), [])
  if (identity.data !== undefined)
    return <Frame caller={identity.data} onSignOut={token.value === null ? null : signOut} />
  return (
    <main class="centered">
      <h1 class="sr-only">FlockMQ</h1>
      <Loaded resource={identity}>{() => null}</Loaded>
    </main>
  )
}

/** Reloads the page, so that none of the previous caller's data stays in memory. */
function signOut(): void {
  setToken(null)
  location.reload()
}
