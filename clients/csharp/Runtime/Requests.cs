#nullable enable

using System;
using System.Net.Http;
using System.Net.Sockets;
using System.Text;
using System.Threading.Tasks;
using Newtonsoft.Json;
using Newtonsoft.Json.Linq;

namespace Nomad
{
    /// <summary>After the code OUTCOME_UNKNOWN, a write may have taken effect. After any other, nothing has changed.</summary>
    public sealed class NomadException : Exception
    {
        public string Code { get; }

        internal NomadException(string code, string? message) : base(message) => Code = code;

        internal static NomadException? Of(JToken json) =>
            (string?)json["code"] is string code ? new NomadException(code, (string?)(json["detail"] ?? json["message"])) : null;
    }

    /// <summary>An object that was read.</summary>
    public sealed class StoredObject
    {
        public string Text { get; }
        public string Version { get; }

        internal StoredObject(string text, string version) => (Text, Version) = (text, version);

        public T? Json<T>() => JsonConvert.DeserializeObject<T>(Text);
    }

    public sealed partial class NomadClient
    {
        const int DeadlineMs = 15000;

        readonly HttpClient http = new() { Timeout = TimeSpan.FromMilliseconds(AttemptMs) };

        /// <summary>Returns the object, or null if it is absent.</summary>
        public async Task<StoredObject?> Get(string id)
        {
            try
            {
                return await Call(HttpMethod.Get, ObjectPath(id), null);
            }
            catch (NomadException error) when (error.Code == "NOT_FOUND")
            {
                return null;
            }
        }

        /// <summary>Stores a value as JSON, and returns the new version.</summary>
        public async Task<string> Put(string id, object value, Position? position = null, int? ttlSeconds = null)
        {
            var at = position is Position it ? FormattableString.Invariant($"{it.X:R},{it.Y:R}") : null;
            return (await Call(HttpMethod.Put, ObjectPath(id), value, ("Nomad-Position", at), ("Nomad-Ttl", ttlSeconds?.ToString()))).Version;
        }

        /// <summary>Takes the operations of the REST API, as in new { delete = new { id, mustExist = true } }, and returns their results.</summary>
        public async Task<JArray> Transaction(params object[] operations) =>
            (JArray)JObject.Parse((await Call(HttpMethod.Post, "/transaction", new { operations })).Text)["results"]!;

        static string ObjectPath(string id) => "/objects/" + Uri.EscapeDataString(id);

        async Task<StoredObject> Call(HttpMethod method, string path, object? body, params (string Name, string? Value)[] headers)
        {
            var (beganMs, key, json) = (clock.ElapsedMilliseconds, Guid.NewGuid().ToString("N"), JsonConvert.SerializeObject(body));
            // Whether an earlier attempt may have written.
            var isUncertain = false;
            while (true)
            {
                var url = Url;
                using var request = new HttpRequestMessage(method, url + "/nomad/v1" + path);
                request.Content = body == null ? null : new StringContent(json, Encoding.UTF8, "application/json");
                request.Headers.Add("Nomad-Mode", "safe");
                request.Headers.Add("Nomad-Request-Id", key);
                if (token != "") request.Headers.Add("Authorization", "Bearer " + token);
                if (isUncertain) request.Headers.Add("Nomad-Resend", (clock.ElapsedMilliseconds - beganMs).ToString());
                foreach (var (name, value) in headers) if (value != null) request.Headers.Add(name, value);

                var (status, result, error) = await Attempt(request);
                if (error == null) return result!;
                var isRefused = status is 408 or 429 or 503;
                var isTransient = isRefused || status >= 500;
                isUncertain |= isTransient && !isRefused && method != HttpMethod.Get;
                if (!isTransient || clock.ElapsedMilliseconds + RetryMs >= beganMs + DeadlineMs)
                {
                    throw isUncertain ? new NomadException("OUTCOME_UNKNOWN", error.Message) : error;
                }
                Leave(url);
                await Task.Delay(RetryMs);
            }
        }

        /// <summary>Without a response, the status is 503 if the request was not sent, and otherwise 504.</summary>
        async Task<(int Status, StoredObject? Result, NomadException? Error)> Attempt(HttpRequestMessage request)
        {
            try
            {
                using var response = await http.SendAsync(request);
                var (status, text) = ((int)response.StatusCode, await response.Content.ReadAsStringAsync());
                if (status < 300) return (status, new StoredObject(text, response.Headers.ETag?.Tag.Trim('"') ?? ""), null);
                var isProblem = response.Content.Headers.ContentType?.MediaType == "application/problem+json";
                return (status, null, isProblem ? NomadException.Of(JObject.Parse(text)) : new NomadException($"HTTP_{status}", text));
            }
            catch (Exception error) when (error is HttpRequestException or OperationCanceledException)
            {
                var isUnsent = error.GetBaseException() is SocketException { SocketErrorCode: SocketError.ConnectionRefused or SocketError.HostNotFound };
                return (isUnsent ? 503 : 504, null, new NomadException("UNAVAILABLE", $"{request.RequestUri}: {error.Message}"));
            }
        }
    }
}
