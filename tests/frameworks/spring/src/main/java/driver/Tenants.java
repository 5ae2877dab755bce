package driver;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import javax.sql.DataSource;
import org.hibernate.Session;
import org.hibernate.context.spi.CurrentTenantIdentifierResolver;
import org.hibernate.context.spi.TenantCredentialsMapper;
import org.hibernate.context.spi.TenantSchemaMapper;
import org.hibernate.engine.jdbc.connections.spi.AbstractDataSourceBasedMultiTenantConnectionProviderImpl;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;

/** The ways in which an application keeps the tenants of a persistence unit apart. The variable TENANTS chooses one. */
final class Tenants implements CurrentTenantIdentifierResolver<String>, TenantCredentialsMapper<String> {
    static final String WAY = System.getenv().getOrDefault("TENANTS", "");
    static final ThreadLocal<String> CURRENT = ThreadLocal.withInitial(() -> "public");

    static void configure(LocalContainerEntityManagerFactoryBean unit, DataSource pool) {
        var properties = unit.getJpaPropertyMap();
        properties.putAll(switch (WAY) {
            case "schema" -> Map.of("hibernate.multi_tenant.schema_mapper", (TenantSchemaMapper<String>) name -> name);
            case "login" -> Map.of("hibernate.multi_tenant.credentials_mapper", new Tenants());
            case "provider" -> Map.of("hibernate.multi_tenant_connection_provider", new Provider(pool));
            case "own_pool" -> Map.of("hibernate.multi_tenant_connection_provider", new Provider(Driver.pool("stock")));
            default -> Map.of();
        });
        if (WAY.equals("filter")) {
            unit.setEntityManagerInitializer(entities -> entities.unwrap(Session.class).enableFilter("tenant")
                    .setParameter("number", CURRENT.get().equals("seven") ? 7 : 8));
        } else if (!WAY.isEmpty()) {
            properties.put("hibernate.tenant_identifier_resolver", new Tenants());
        }
    }

    @Override
    public String resolveCurrentTenantIdentifier() {
        return CURRENT.get();
    }

    @Override
    public boolean validateExistingCurrentSessions() {
        return false;
    }

    @Override
    public String user(String tenant) {
        return tenant.equals("public") ? "me" : tenant;
    }

    @Override
    public String password(String tenant) {
        return "secret";
    }

    @SuppressWarnings("serial")
    private static final class Provider extends AbstractDataSourceBasedMultiTenantConnectionProviderImpl<String> {
        private final DataSource pool;

        Provider(DataSource pool) {
            this.pool = pool;
        }

        @Override
        protected DataSource selectAnyDataSource() {
            return pool;
        }

        @Override
        protected DataSource selectDataSource(String tenant) {
            return pool;
        }

        @Override
        public Connection getConnection(String tenant) throws SQLException {
            var connection = pool.getConnection();
            Hazards.execute(connection, "SET search_path = " + tenant + ", public");
            return connection;
        }

        @Override
        public void releaseConnection(String tenant, Connection connection) throws SQLException {
            Hazards.execute(connection, "RESET search_path");
            connection.close();
        }
    }
}
