// The scenario of clients/engines/test_engines.py. Its arguments are in the environment.

using System;
using System.Linq;
using System.Threading;
using System.Threading.Tasks;
using Newtonsoft.Json;
using Nomad;

static class Game
{
    static NomadClient nomad;

    static void Report(string step, object value) => Console.WriteLine("STEP " + JsonConvert.SerializeObject(new[] { step, value }));

    static void Until(Func<bool> condition)
    {
        for (; !condition(); Thread.Sleep(10)) nomad.Update();
    }

    static T Await<T>(Task<T> task)
    {
        Until(() => task.IsCompleted);
        return task.GetAwaiter().GetResult();
    }

    static string CodeOf<T>(Task<T> task)
    {
        Until(() => task.IsCompleted);
        return task.IsFaulted ? ((NomadException)task.Exception.InnerException).Code : "";
    }

    static string[] Ids(View view) => view.Entries.Keys.OrderBy(id => id, StringComparer.Ordinal).ToArray();

    static void Main()
    {
        var (me, takes) = (Environment.GetEnvironmentVariable("PLAYER"), 0);
        nomad = new NomadClient(Environment.GetEnvironmentVariable("URLS").Split(','));
        nomad.SignIn(Environment.GetEnvironmentVariable("TOKEN"));
        nomad.Held += _ => takes++;
        nomad.MoveRefused += (_, code, at) => Report("teleport", new object[] { code, at?.X, at?.Y });
        nomad.Hold(me, 3000);
        Until(() => takes == 1);
        var around = nomad.Watch(new { area = new { around = new { objectId = me, radius = 3 } }, filter = new { value = true } });
        Until(() => around.IsCurrent);
        Report("view", Ids(around));
        Report("get", Await(nomad.Get(me)).Json<object>());
        Report("absent", Await(nomad.Get("coin:none")) == null ? "NOT_FOUND" : "");
        Report("say", CodeOf(nomad.Put("chat:1", "grüß dich", new Position(1, 1), 60)));
        Report("shout", CodeOf(nomad.Put("chat:2", "hello", new Position(9, 9), 60)));
        foreach (var id in new[] { "coin:far", "coin:near" })
        {
            Report(id, CodeOf(nomad.Transaction(new { delete = new { id, mustExist = true } }, new { increment = new { id = "score:ada" } })));
        }
        Until(() => around.Entries.ContainsKey("chat:1"));
        Report("heard", JsonConvert.DeserializeObject(around.Entries["chat:1"].Text));
        nomad.Move(me, new Position(9, 9));

        Until(() => takes >= 2);
        nomad.Move(me, new Position(1.5, 1.5));
        Until(() => around.Entries.ContainsKey("flag") && !around.Entries.ContainsKey("rock"));
        Report("resumed", Ids(around));
        Report("score", Await(nomad.Get("score:ada")).Json<int>());
        Until(() => false);
    }
}
