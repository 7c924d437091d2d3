import type { ApiCaller, ProviderTokens } from '../../rpc/access/api-access.ts'

export interface SignInRequest {
  /** The console's URL, as the browser sees it. */
  redirectUri: string
  /** Whether the provider should ask for credentials even if it has a session. */
  asksAgain: boolean
}

export interface StartedSignIn {
  /** The provider's page to which the browser goes. */
  url: string
  /** The secret that the browser keeps until it returns. */
  verifier: string
}

export interface SignInCallback {
  redirectUri: string
  verifier: string
  /** The query with which the provider sent the browser back. */
  query: string
}

/** Sign-in with an OpenID provider, as the HTTP server uses it. */
export interface OidcLogins extends ProviderTokens {
  /** The provider's host name, for the sign-in screen. */
  readonly host: string
  startSignIn(request: SignInRequest): Promise<StartedSignIn>
  /** Returns the token of a new console session. */
  finishSignIn(callback: SignInCallback): Promise<{ token: string; caller: ApiCaller }>
  /** Ends a console session on all nodes. Returns its caller, or null if the token has no valid session. */
  signOut(token: string): Promise<ApiCaller | null>
}
