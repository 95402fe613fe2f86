// The token for a secure node. It stays in this tab, and never in the address bar.

const TOKEN_KEY = "nomad.token";
/** The characters of a JWT. Others are not allowed in a header or a subprotocol. */
const TOKEN_FORM = /^[\w-]+\.[\w-]+\.[\w-]*$/;

/** Returns the token in the fragment, as in `#token=…`, and removes it from the address. */
function takeFragment() {
  const given = new URLSearchParams(location.hash.slice(1)).get("token");
  if (given !== null) history.replaceState(null, "", location.pathname + location.search);
  return given;
}

/** Returns the token of this tab, or "". One in the fragment replaces the stored one. */
export function loadToken() {
  let token = takeFragment();
  try {
    if (token !== null) sessionStorage.setItem(TOKEN_KEY, token);
    token = sessionStorage.getItem(TOKEN_KEY);
  } catch {
    // The browser blocks storage, so only the fragment works.
  }
  return token !== null && isToken(token) ? token : "";
}

/** @type {(text: string) => boolean} */
export const isToken = (text) => TOKEN_FORM.test(text);

/** Reloads the page with another token, so that nothing stays of what the last one could see. @param {string} token */
export function switchToken(token) {
  sessionStorage.setItem(TOKEN_KEY, token);
  location.reload();
}
