export const url = "http://127.0.0.1:8080";
// Every visitor can read this API key. Use an alias that can only read flags/: insic alias create page --read flags/
export const alias = "";
